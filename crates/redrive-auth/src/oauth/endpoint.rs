//! Sends token requests.

use std::path::Path;
use std::time::Duration;

use futures_util::future::BoxFuture;
use oauth2::basic::BasicClient;
use oauth2::url::Url;
use oauth2::{
    AsyncHttpClient, AuthType, ClientId, ClientSecret, HttpRequest, HttpResponse,
    RequestTokenError, Scope, TokenResponse, TokenUrl,
};
use reqwest::header::{AUTHORIZATION, HeaderValue};

use super::response;
use crate::tls::Trust;
use crate::{http_client_builder, read_secret, retry_after, root_cause};
use redrive_topology::model::{ClientAuth, ClientLogin, OAuth2, Shown, Token};

const TIMEOUT: Duration = Duration::from_secs(5);
/// A token is a few kilobytes.
const MAX_RESPONSE_SIZE: usize = 256 << 10;
/// A shorter value, as in `v=2`, is no secret, and masking it would garble error codes.
const MIN_QUERY_SECRET: usize = 4;
/// RFC 7521, section 4.2, requires it with an assertion.
const ASSERTION_TYPE: &str = "client_assertion_type";
/// RFC 7523, section 2.2.
const JWT_BEARER: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

#[derive(Debug)]
pub(super) struct TokenEndpoint {
    spec: OAuth2,
    url: TokenUrl,
    http: reqwest::Client,
}

#[derive(Debug)]
pub(super) struct Grant {
    /// The value of the `Authorization` header.
    pub(super) header: HeaderValue,
    pub(super) lifetime: Option<Duration>,
}

#[derive(Debug, thiserror::Error)]
#[error("{detail}")]
pub(super) struct TokenError {
    pub(super) detail: String,
    pub(super) retry_after: Option<Duration>,
}

impl TokenError {
    fn new(detail: impl Into<String>) -> Self {
        Self {
            detail: detail.into(),
            retry_after: None,
        }
    }
}

impl TokenEndpoint {
    pub(super) fn new(
        spec: &OAuth2,
        login: &ClientLogin,
        ca_file: Option<&Path>,
    ) -> Result<Self, String> {
        let url = TokenUrl::new(spec.token_url.plain.clone()).map_err(|error| error.to_string())?;
        let trust = Trust::for_scheme(url.url().scheme(), ca_file);
        let http = http_client_builder(trust, login)?.timeout(TIMEOUT).build();
        Ok(Self {
            spec: spec.clone(),
            url,
            http: http.map_err(|error| root_cause(&error))?,
        })
    }

    pub(super) async fn request(&self) -> Result<Grant, TokenError> {
        self.exchange().await.map_err(|error| {
            let origin = self.url.url().origin().ascii_serialization();
            let wait = error.retry_after.map_or_else(String::new, |wait| {
                format!("; it asks to wait {} s", wait.as_secs())
            });
            TokenError {
                detail: format!("no access token from {origin}: {error}{wait}"),
                ..error
            }
        })
    }

    async fn exchange(&self) -> Result<Grant, TokenError> {
        let spec = &self.spec;
        let mut transport = Transport {
            http: self.http.clone(),
            secrets: Vec::new(),
        };
        let mut client = BasicClient::new(ClientId::new(spec.client_id.clone()))
            .set_token_uri(self.url.clone())
            .set_auth_type(match spec.client_auth {
                ClientAuth::Basic => AuthType::BasicAuth,
                ClientAuth::Body => AuthType::RequestBody,
            });
        if let Some(secret) = &spec.client_secret {
            let secret = read(secret).await?;
            transport.secrets.push(secret.clone());
            client = client.set_client_secret(ClientSecret::new(secret));
        }
        let mut request = client
            .exchange_client_credentials()
            .add_scopes(spec.scopes.iter().cloned().map(Scope::new));
        if let Some(assertion) = &spec.client_assertion {
            // Assertions are short-lived, so another program keeps the file current.
            let assertion = read(assertion).await?;
            if assertion.is_empty() {
                return Err(TokenError::new("the client assertion is empty"));
            }
            transport.secrets.push(assertion.clone());
            request = request.add_extra_param(OAuth2::ASSERTION, assertion);
            if !spec
                .parameters
                .iter()
                .any(|(name, _)| name == ASSERTION_TYPE)
            {
                request = request.add_extra_param(ASSERTION_TYPE, JWT_BEARER);
            }
        }
        for (name, value) in &spec.parameters {
            request = request.add_extra_param(name, &value.plain);
            if value.shown == Shown::Masked {
                transport.secrets.push(value.plain.clone());
            }
        }
        transport.secrets.extend(query_secrets(self.url.url()));
        let path = self.url.url().path();
        if spec.token_url.shown == Shown::HostOnly && path != "/" {
            transport.secrets.push(path.to_owned());
        }
        let response = match request.request_async(&transport).await {
            Ok(response) => response,
            Err(RequestTokenError::Request(error)) => return Err(error),
            Err(other) => return Err(TokenError::new(other.to_string())),
        };
        let mut header =
            HeaderValue::try_from(format!("Bearer {}", response.access_token().secret())).map_err(
                |_| TokenError::new("the token contains characters that HTTP does not allow"),
            )?;
        header.set_sensitive(true);
        Ok(Grant {
            header,
            lifetime: response.expires_in(),
        })
    }
}

/// Sends a request of the `oauth2` crate, which accepts only standard responses.
struct Transport {
    http: reqwest::Client,
    /// An error response may echo these.
    secrets: Vec<String>,
}

impl<'c> AsyncHttpClient<'c> for Transport {
    type Error = TokenError;
    type Future = BoxFuture<'c, Result<HttpResponse, TokenError>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        let failed = |error: reqwest::Error| TokenError::new(root_cause(&error));
        Box::pin(async move {
            let mut secrets = self.secrets.clone();
            let basic = request.headers().get(AUTHORIZATION);
            let basic = basic.and_then(|value| value.to_str().ok()?.strip_prefix("Basic "));
            secrets.extend(basic.map(str::to_owned));

            let request = request.try_into().map_err(failed)?;
            let mut response = self.http.execute(request).await.map_err(failed)?;
            let status = response.status();
            let body = match read_body(&mut response).await {
                Err(error) if status.is_success() => return Err(TokenError::new(error)),
                body => body.unwrap_or_default(),
            };
            let standard = response::standardize(status, &body, &secrets);
            standard
                .map(HttpResponse::new)
                .map_err(|detail| TokenError {
                    detail,
                    retry_after: retry_after::read(response.headers()),
                })
        })
    }
}

/// The query, and each of its values as written and decoded.
fn query_secrets(url: &Url) -> impl Iterator<Item = String> {
    let query = url.query().unwrap_or_default();
    let written = query.split('&').map(|pair| {
        pair.split_once('=')
            .map_or(pair, |(_, value)| value)
            .to_owned()
    });
    let decoded = url.query_pairs().map(|(_, value)| value.into_owned());
    written
        .chain(decoded)
        .filter(|value| value.len() >= MIN_QUERY_SECRET)
        .chain([query.to_owned()])
}

async fn read_body(response: &mut reqwest::Response) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error))? {
        if body.len() + chunk.len() > MAX_RESPONSE_SIZE {
            return Err("the response is too large for a token".to_owned());
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// A file on a network volume may block, and this thread also serves the handler's calls.
async fn read(secret: &Token) -> Result<String, TokenError> {
    let secret = secret.clone();
    let read = tokio::task::spawn_blocking(move || read_secret(&secret)).await;
    read.unwrap_or_else(|error| Err(error.to_string()))
        .map_err(TokenError::new)
}
