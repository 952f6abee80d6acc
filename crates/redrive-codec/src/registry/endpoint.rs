//! Calls one of the registry's URLs through `schema_registry_converter`.
//!
//! It uses neither the library's caches, which keep most errors forever, nor its failover, which reports only the last
//! URL's error.

use std::error::Error;
use std::time::Duration;

use async_trait::async_trait;
use http::Extensions;
use reqwest::{ClientBuilder, Request, Response};
use reqwest_middleware::{Middleware, Next};
use schema_registry_converter::async_impl::schema_registry::{SrSettings, perform_sr_call};
use schema_registry_converter::error::SRCError;
use schema_registry_converter::schema_registry_common::{RawRegisteredSchema, SrCall};

use super::client::FetchError;
use super::login::{Login, LoginError};
use super::response::{ResponseCheck, incomplete};
use redrive_topology::model::Text;

tokio::task_local! {
    /// The extra query parameter of the current call. The library passes nothing else from a call to its middleware.
    static PARAMETER: Option<String>;
}

pub(super) struct Endpoint {
    /// As messages show it.
    url: String,
    settings: SrSettings,
}

impl Endpoint {
    pub(super) fn new(
        url: &Text,
        http: ClientBuilder,
        login: Login,
        timeout: Duration,
    ) -> Result<Self, String> {
        let base = url.plain.clone();
        let url = url.to_string();
        // The first middleware is the outermost. `Login` must see a 401 before it becomes an error.
        let settings = SrSettings::new_builder(base)
            .set_timeout(timeout)
            .with_middleware(ExtraParameter)
            .with_middleware(ResponseCheck { url: url.clone() })
            .with_middleware(login)
            .build_with(http)
            .map_err(|error| redrive_auth::root_cause(&error))?;
        Ok(Self { url, settings })
    }

    /// Makes one call. `parameter` is an escaped `name=value` to add to its query.
    pub(super) async fn call(
        &self,
        call: SrCall<'_>,
        parameter: Option<&str>,
    ) -> Result<Result<RawRegisteredSchema, FetchError>, LoginError> {
        let call = perform_sr_call(&self.settings, call);
        Ok(
            match PARAMETER.scope(parameter.map(str::to_owned), call).await {
                Ok(raw) if raw.schema.is_none() && raw.id.is_none() => Err(
                    FetchError::Unavailable(format!("{} returned no schema", self.url)),
                ),
                Ok(raw) => Ok(raw),
                Err(error) => {
                    if let Some(login) = middleware_error(&error) {
                        return Err(login);
                    }
                    Err(middleware_error(&error).unwrap_or_else(|| incomplete(&self.url, &error)))
                }
            },
        )
    }
}

/// Adds [`PARAMETER`] to the query.
struct ExtraParameter;

#[async_trait]
impl Middleware for ExtraParameter {
    async fn handle(
        &self,
        mut request: Request,
        extensions: &mut Extensions,
        next: Next<'_>,
    ) -> reqwest_middleware::Result<Response> {
        if let Some(parameter) = PARAMETER.with(Clone::clone) {
            let query = match request.url().query() {
                Some(query) => format!("{query}&{parameter}"),
                None => parameter,
            };
            request.url_mut().set_query(Some(&query));
        }
        next.run(request, extensions).await
    }
}

fn middleware_error<E: Error + Clone + Send + Sync + 'static>(error: &SRCError) -> Option<E> {
    match error
        .source()?
        .downcast_ref::<reqwest_middleware::Error>()?
    {
        reqwest_middleware::Error::Middleware(cause) => cause.downcast_ref::<E>().cloned(),
        reqwest_middleware::Error::Reqwest(_) => None,
    }
}
