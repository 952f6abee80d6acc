//! The bearer token of a handler: from the topology, from a file, or from a token server.

use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use hyper::StatusCode;
use hyper::header::HeaderValue;
use tokio::time::Instant;

use crate::BuildHandlerError;
use redrive_auth::{AccessTokens, CallId, Rejection};
use redrive_topology::model::{HttpHandler, Token};
use redrive_topology::secret;

/// A file on a network volume may block.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) enum BearerToken {
    Fixed(HeaderValue),
    /// The file is read again when the token is rejected.
    File(PathBuf, RwLock<HeaderValue>),
    OAuth2(AccessTokens),
}

impl BearerToken {
    /// Returns `None` if the handler has no token.
    pub(super) fn new(spec: &HttpHandler) -> Result<Option<Self>, BuildHandlerError> {
        Ok(match &spec.token {
            Some(Token::Fixed(text)) => {
                let value = bearer(&text.plain).map_err(|why| BuildHandlerError::Header {
                    name: "authorization".to_owned(),
                    why,
                })?;
                Some(Self::Fixed(value))
            }
            Some(Token::File(path)) => {
                let value = read(path).map_err(|why| BuildHandlerError::File {
                    key: "token",
                    path: path.clone(),
                    why,
                })?;
                Some(Self::File(path.clone(), RwLock::new(value)))
            }
            None => AccessTokens::new(&spec.login, spec.ca_file.as_deref())
                .map_err(|why| BuildHandlerError::Client { why })?
                .map(Self::OAuth2),
        })
    }

    /// The value of the `Authorization` header.
    pub(super) async fn current(&self) -> Result<HeaderValue, String> {
        match self {
            Self::Fixed(value) => Ok(value.clone()),
            Self::File(_, value) => {
                Ok(value.read().unwrap_or_else(PoisonError::into_inner).clone())
            }
            // Boxed, so that the future of every other call stays small.
            Self::OAuth2(tokens) => Box::pin(tokens.current()).await,
        }
    }

    /// See [`AccessTokens::record_response`].
    pub(super) fn record_response(
        &self,
        call: CallId,
        bearer: &HeaderValue,
        sent_at: Instant,
        status: StatusCode,
    ) {
        if let Self::OAuth2(tokens) = self {
            tokens.record_response(call, bearer, sent_at, status);
        }
    }

    /// Returns a token that is newer than the rejected one, if there is one. If many calls are
    /// rejected at once, most reuse the result of the first.
    pub(super) async fn renew(
        &self,
        call: CallId,
        rejected: &HeaderValue,
        rejection: Rejection,
    ) -> Result<Option<HeaderValue>, String> {
        let (path, value) = match self {
            Self::Fixed(_) => return Ok(None),
            Self::File(path, value) => (path.clone(), value),
            Self::OAuth2(tokens) => return Box::pin(tokens.renew(call, rejected, rejection)).await,
        };
        let mut newest = self.current().await?;
        if newest == *rejected {
            let reading = tokio::task::spawn_blocking(move || read(&path));
            let result = tokio::time::timeout(READ_TIMEOUT, reading)
                .await
                .map_err(|_| "reading it timed out".to_owned())
                .and_then(|read| read.map_err(|error| error.to_string())?);
            // A 403 is usually about the record, which must not wait for a file that is gone.
            if result.is_err() && rejection == Rejection::Forbidden {
                return Ok(None);
            }
            newest = result.map_err(|why| {
                format!("the token was refused, and its file cannot be used: {why}")
            })?;
            value
                .write()
                .unwrap_or_else(PoisonError::into_inner)
                .clone_from(&newest);
        }
        Ok((newest != *rejected).then_some(newest))
    }
}

fn read(path: &Path) -> Result<HeaderValue, String> {
    let text = secret::read(path).map_err(|error| error.to_string())?;
    bearer(&text).map_err(str::to_owned)
}

/// The header value for a token, ignoring surrounding whitespace such as a trailing newline.
fn bearer(token: &str) -> Result<HeaderValue, &'static str> {
    let token = token.trim();
    if token.is_empty() {
        return Err("the token is empty");
    }
    let mut value = HeaderValue::try_from(format!("Bearer {token}"))
        .map_err(|_| "the token contains characters that HTTP does not allow")?;
    value.set_sensitive(true);
    Ok(value)
}
