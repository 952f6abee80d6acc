//! Signs requests as [Standard Webhooks](https://www.standardwebhooks.com) specifies, with
//! HMAC-SHA256.

use std::hash::{BuildHasher, RandomState};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac};
use hyper::header::HeaderValue;
use sha2::{Digest, Sha256};

use crate::BuildHandlerError;
use crate::http::client::{HttpRequest, body_of};
use redrive_auth::{Reloaded, read_secret};
use redrive_topology::model::{HttpHandler, Token};

/// Adds one signature for each secret, so that a handler can change to a new one at any time.
#[derive(Debug)]
pub(super) struct Signer(Reloaded<Vec<Hmac<Sha256>>>);

/// A request extension that gives the request a message id of its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct Nonce(u64);

impl Nonce {
    pub(super) fn random() -> Self {
        Self(RandomState::new().hash_one(()))
    }
}

impl Signer {
    /// Returns `None` without secrets.
    pub(super) fn new(secrets: &[Token]) -> Result<Option<Self>, BuildHandlerError> {
        if secrets.is_empty() {
            return Ok(None);
        }
        let secrets = secrets.to_vec();
        let keys = Reloaded::new("signing-secrets", move || {
            let mut keys = Vec::new();
            for secret in &secrets {
                for key in HttpHandler::signing_keys(&read_secret(secret)?)? {
                    keys.push(Hmac::new_from_slice(&key).map_err(|error| error.to_string())?);
                }
            }
            Ok(keys)
        });
        keys.map(|keys| Some(Self(keys)))
            .map_err(|why| BuildHandlerError::Client {
                why: format!("`signing-secrets`: {why}"),
            })
    }

    pub(super) fn sign(&self, request: &mut HttpRequest) {
        #[expect(
            clippy::disallowed_methods,
            reason = "the handler compares it with its own clock"
        )]
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let timestamp = now.unwrap_or_default().as_secs();
        let body = body_of(request);
        let id = message_id(request, &body);
        let signatures = self.0.current();
        let signatures = signatures.iter().map(|key| {
            let signed = key
                .clone()
                .chain_update(format!("{id}.{timestamp}."))
                .chain_update(&body);
            format!("v1,{}", STANDARD.encode(signed.finalize().into_bytes()))
        });
        let signatures = signatures.collect::<Vec<_>>().join(" ");
        for (name, text) in [
            ("webhook-id", id),
            ("webhook-timestamp", timestamp.to_string()),
            ("webhook-signature", signatures),
        ] {
            if let Ok(value) = HeaderValue::try_from(text) {
                request.headers_mut().insert(name, value);
            }
        }
    }
}

/// The same for every attempt of a record. It is a hash because an id must not contain a dot, which
/// separates the signed parts.
fn message_id(request: &HttpRequest, body: &[u8]) -> String {
    let key = request.headers().get("idempotency-key");
    let mut hash = Sha256::new()
        .chain_update(format!("{} {} ", request.method(), request.uri().path()))
        .chain_update(key.map_or(body, HeaderValue::as_bytes));
    if let Some(Nonce(nonce)) = request.extensions().get() {
        hash.update(nonce.to_be_bytes());
    }
    format!("msg_{:.32x}", hash.finalize())
}
