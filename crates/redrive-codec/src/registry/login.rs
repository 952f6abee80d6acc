//! Adds the configured headers and credentials to each request to a registry.
//!
//! The logins of `schema_registry_converter` are fixed when its client is built, but tokens and secret files change.

use std::sync::Arc;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use http::Extensions;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Request, Response};
use reqwest_middleware::{Middleware, Next};
use tokio::time::Instant;

use redrive_auth::{AccessTokens, CallId, Rejection, read_secret};
use redrive_topology::model::{Auth, SchemaRegistry};

/// Clones share their access token.
#[derive(Clone)]
pub(super) struct Login {
    headers: HeaderMap,
    auth: Option<Auth>,
    tokens: Option<Arc<AccessTokens>>,
}

/// The credentials cannot be obtained, so the registry's other URLs would fail too.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct LoginError(String);

impl Login {
    pub(super) fn new(settings: &SchemaRegistry) -> Result<Self, String> {
        let mut headers = HeaderMap::new();
        for (name, text) in &settings.headers {
            let name = HeaderName::try_from(name).map_err(|error| error.to_string())?;
            headers.append(name, sensitive(&text.plain)?);
        }
        Ok(Self {
            headers,
            auth: settings.auth.clone(),
            tokens: AccessTokens::new(&settings.login, settings.ca_file.as_deref())?.map(Arc::new),
        })
    }
}

#[async_trait]
impl Middleware for Login {
    async fn handle(
        &self,
        mut request: Request,
        extensions: &mut Extensions,
        next: Next<'_>,
    ) -> reqwest_middleware::Result<Response> {
        let failed = |why| reqwest_middleware::Error::middleware(LoginError(why));
        request.headers_mut().extend(self.headers.clone());
        let Some(tokens) = &self.tokens else {
            if let Some(auth) = &self.auth {
                let value = authorization(auth).map_err(|why| failed(format!("`auth`: {why}")))?;
                request.headers_mut().insert(AUTHORIZATION, value);
            }
            return next.run(request, extensions).await;
        };
        let token = tokens.current().await.map_err(failed)?;
        let call = CallId::new(request.url().origin(), request.url());
        let copy = request.try_clone();
        request.headers_mut().insert(AUTHORIZATION, token.clone());
        let sent_at = Instant::now();
        let mut response = next.clone().run(request, extensions).await?;
        tokens.record_response(call, &token, sent_at, response.status());
        if let Some(rejection) = Rejection::of(response.status())
            && let Some(mut request) = copy
            && let Some(newer) = tokens
                .renew(call, &token, rejection)
                .await
                .map_err(failed)?
        {
            request.headers_mut().insert(AUTHORIZATION, newer.clone());
            let sent_at = Instant::now();
            response = next.run(request, extensions).await?;
            tokens.record_response(call, &newer, sent_at, response.status());
        }
        Ok(response)
    }
}

fn authorization(auth: &Auth) -> Result<HeaderValue, String> {
    let secret = read_secret(&auth.secret)?;
    sensitive(&match &auth.user {
        Some(user) => format!(
            "Basic {}",
            BASE64_STANDARD.encode(format!("{user}:{secret}"))
        ),
        None => format!("Bearer {}", secret.trim()),
    })
}

fn sensitive(text: &str) -> Result<HeaderValue, String> {
    let mut value = HeaderValue::try_from(text).map_err(|error| error.to_string())?;
    value.set_sensitive(true);
    Ok(value)
}
