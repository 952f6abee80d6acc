//! Fetches the signing keys of an issuer, by OpenID Connect Discovery 1.0.

use std::time::Duration;

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use serde_json::Value;

use crate::tls::Trust;
use crate::{http_client_builder, root_cause};
use redrive_topology::model::Oidc;

/// For both requests together, because a caller waits for them.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A key with its certificate chain is a few kilobytes.
const MAX_RESPONSE_SIZE: usize = 1 << 20;

/// The client of an issuer's public documents.
pub struct Issuer {
    url: String,
    http: reqwest::Client,
}

pub(super) struct SigningKey {
    pub(super) id: Option<String>,
    pub(super) key: DecodingKey,
}

impl Issuer {
    /// Does not contact the issuer. Fails if TLS cannot be configured.
    pub fn new(spec: &Oidc) -> Result<Self, String> {
        let scheme = spec.issuer.split(':').next().unwrap_or_default();
        let trust = Trust::for_scheme(scheme, spec.ca_file.as_deref());
        let http = http_client_builder(trust, &spec.login)?
            .https_only(scheme == "https")
            // Requests are rare, and a firewall may have dropped an idle connection.
            .pool_max_idle_per_host(0);
        Ok(Self {
            url: spec.issuer.clone(),
            http: http.build().map_err(|error| root_cause(&error))?,
        })
    }

    /// Fetches the keys, and returns how many are usable.
    pub async fn probe(&self) -> Result<usize, String> {
        Ok(self.keys().await?.len())
    }

    pub(super) async fn keys(&self) -> Result<Vec<SigningKey>, String> {
        let keys = tokio::time::timeout(TIMEOUT, self.discover()).await;
        keys.unwrap_or_else(|_| Err(format!("no response within {} s", TIMEOUT.as_secs())))
    }

    async fn discover(&self) -> Result<Vec<SigningKey>, String> {
        let base = self.url.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let document = self.json(&url).await?;
        let text = |name: &str| {
            let text = document.get(name).and_then(Value::as_str);
            text.ok_or_else(|| format!("{url} has no `{name}`"))
        };
        // Section 4.3 requires the exact text.
        let named = text("issuer")?;
        if named != self.url {
            return Err(format!("{url} names the issuer `{named:.200}`"));
        }
        let url = text("jwks_uri")?;
        let set = self.json(url).await?;
        let keys = set.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or_else(|| format!("{url:.200} has no `keys`"))?;
        Ok(keys.iter().filter_map(signing_key).collect())
    }

    async fn json(&self, url: &str) -> Result<Value, String> {
        let failed = |error: reqwest::Error| format!("{url:.200}: {}", root_cause(&error));
        let mut response = self.http.get(url).send().await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(format!("{url:.200} responds with {}", response.status()));
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_RESPONSE_SIZE {
                return Err(format!("{url:.200} is over {MAX_RESPONSE_SIZE} bytes"));
            }
        }
        serde_json::from_slice(&body).map_err(|error| format!("{url:.200} is not JSON: {error}"))
    }
}

/// A set may also have keys for encryption and of unknown types, which are skipped (RFC 7517,
/// section 5).
fn signing_key(entry: &Value) -> Option<SigningKey> {
    let jwk: Jwk = serde_json::from_value(entry.clone()).ok()?;
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    let signs = entry.get("use").is_none_or(|purpose| *purpose == "sig");
    (signs && key.family() != AlgorithmFamily::Hmac).then_some(SigningKey {
        id: jwk.common.key_id,
        key,
    })
}
