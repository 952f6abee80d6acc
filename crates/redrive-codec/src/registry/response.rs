//! Limits and classifies a registry's responses before `schema_registry_converter` reads them
//! (<https://docs.confluent.io/platform/current/schema-registry/develop/api.html>).
//!
//! Only the registry's own error code says that a schema does not exist. A 404 from a proxy or a wrong path does not.

use std::error::Error;

use async_trait::async_trait;
use http::Extensions;
use reqwest::{Request, Response, StatusCode};
use reqwest_middleware::{Middleware, Next};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::client::FetchError;
use super::encryption;
use crate::schema::{LARGEST, short};

/// The `error_code` values for a missing subject, version and schema.
const NOT_FOUND: [u32; 3] = [40401, 40402, 40403];
/// The size limit of a response body in bytes: the largest schema, with every character escaped.
const LARGEST_RESPONSE: usize = 2 * LARGEST;
/// Replaces version -1 in a reference, which means the latest. The library's versions are unsigned, and a registry's
/// end at `i32::MAX`.
pub(super) const LATEST: u32 = u32::MAX;
/// The fields that redrive reads. An unexpected type in another one must not fail a lookup.
const USED_FIELDS: [&str; 5] = ["id", "subject", "schemaType", "schema", "references"];

/// Fails with a [`FetchError`] unless the response is a success within the size limit. The library reads bodies of
/// any size, and its errors have the status only as text.
pub(super) struct ResponseCheck {
    /// The registry's base URL, as messages show it.
    pub(super) url: String,
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: u32,
    message: Option<String>,
}

#[async_trait]
impl Middleware for ResponseCheck {
    async fn handle(
        &self,
        request: Request,
        extensions: &mut Extensions,
        next: Next<'_>,
    ) -> reqwest_middleware::Result<Response> {
        let response = next.run(request, extensions).await?;
        let body = successful_body(&self.url, response)
            .await
            .map_err(reqwest_middleware::Error::middleware)?;
        Ok(http::Response::new(body).into())
    }
}

async fn successful_body(url: &str, response: Response) -> Result<Vec<u8>, FetchError> {
    let status = response.status();
    let body = read_body(url, response).await?;
    if status.is_success() {
        return normalize(&body).map_err(|error| incomplete(url, &error));
    }
    let error = serde_json::from_slice::<ErrorBody>(&body).ok();
    let detail = error.as_ref().map(
        |ErrorBody {
             error_code,
             message,
         }| {
            format!(
                " ({error_code} {})",
                short(message.as_deref().unwrap_or_default())
            )
        },
    );
    let words = format!("{url} answers {status}{}", detail.unwrap_or_default());
    Err(match status {
        StatusCode::NOT_FOUND
            if error.is_some_and(|error| NOT_FOUND.contains(&error.error_code)) =>
        {
            FetchError::NotFound(words)
        }
        StatusCode::NOT_FOUND => FetchError::Unavailable(format!(
            "{words} without a registry's not-found code; check the base URL, and that the registry supports GUIDs if records use them"
        )),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            FetchError::Unavailable(format!("{words}; check `schema-registry.auth`"))
        }
        _ => FetchError::Unavailable(words),
    })
}

/// Rewrites the parts of a valid response that the library's types reject.
fn normalize(body: &[u8]) -> serde_json::Result<Vec<u8>> {
    let mut fields: Map<String, Value> = serde_json::from_slice(body)?;
    let metadata = fields.get("ruleSet").and_then(encryption::as_metadata);
    fields.retain(|name, _| USED_FIELDS.contains(&name.as_str()));
    fields.extend(metadata.map(|metadata| ("metadata".to_owned(), metadata)));
    let references = fields.get_mut("references").and_then(Value::as_array_mut);
    for reference in references.into_iter().flatten() {
        if let Some(version) = reference.get_mut("version")
            && *version == -1
        {
            *version = LATEST.into();
        }
    }
    serde_json::to_vec(&fields)
}

async fn read_body(url: &str, mut response: Response) -> Result<Vec<u8>, FetchError> {
    let mut body = Vec::new();
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(|error| incomplete(url, &error))?
    {
        if body.len().saturating_add(chunk.len()) > LARGEST_RESPONSE {
            return Err(FetchError::Unavailable(format!(
                "the response of {url} exceeds the limit of {} MiB; check that this is the registry's base URL",
                LARGEST_RESPONSE >> 20
            )));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

pub(super) fn incomplete(url: &str, error: &dyn Error) -> FetchError {
    FetchError::Unavailable(format!(
        "{url} sent no complete response: {}",
        short(&redrive_auth::root_cause(error))
    ))
}
