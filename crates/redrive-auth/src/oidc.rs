//! Verifies the tokens of an OpenID Connect issuer. What their claims permit is not decided here.

use std::sync::Arc;

use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, Validation};
use serde_json::{Map, Value};

use redrive_core::time::Monotonic;
use redrive_topology::model::Oidc;

mod issuer;
mod keys;
mod signature;

pub use issuer::Issuer;

/// The issuer's clock may be this many seconds ahead. It is the library's default.
const CLOCK_SKEW: u64 = 60;

/// Checks the signature, issuer, audience and lifetime of tokens.
pub struct Verifier {
    keys: Arc<keys::KeyCache>,
    validation: Validation,
}

/// A token that passed every check.
#[derive(Debug)]
pub struct Verified {
    claims: Map<String, Value>,
}

impl Verifier {
    /// Does not contact the issuer. Fails if TLS cannot be configured.
    pub fn new(spec: &Oidc) -> Result<Self, String> {
        signature::install();
        let mut validation = Validation::default();
        validation.set_issuer(&[&spec.issuer]);
        validation.set_audience(&[&spec.audience]);
        // The library skips the check of a claim that is missing or malformed, unless it is required.
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.validate_nbf = true;
        // The second setting cancels the first for `exp`, so only `nbf` has a leeway.
        validation.leeway = CLOCK_SKEW;
        validation.reject_tokens_expiring_in_less_than = CLOCK_SKEW;
        Ok(Self {
            keys: Arc::new(keys::KeyCache::new(Issuer::new(spec)?)),
            validation,
        })
    }

    /// The error says why the token is refused, and quotes no part of it.
    pub async fn verify(&self, token: &str, now: Monotonic) -> Result<Verified, String> {
        use Algorithm::{HS256, HS384, HS512};
        let header = jsonwebtoken::decode_header(token).map_err(|_| "it is not a signed JWT")?;
        if matches!(header.alg, HS256 | HS384 | HS512) {
            return Err("it is signed with a shared secret, not with a key of the issuer".into());
        }
        // RFC 7515, section 4.1.11.
        if header.crit.is_some() {
            return Err("it needs an unsupported extension".into());
        }
        let mut validation = self.validation.clone();
        validation.algorithms = vec![header.alg];
        let mut cause = BAD_SIGNATURE.to_owned();
        for key in self.keys.find(header.kid.as_deref(), now).await? {
            match jsonwebtoken::decode(token, &key, &validation) {
                Ok(data) => return Ok(Verified::new(data.claims)),
                Err(error) => cause = refusal(&error).unwrap_or(cause),
            }
        }
        Err(cause)
    }
}

impl Verified {
    fn new(mut claims: Map<String, Value>) -> Self {
        // Some issuers let users enter any address. Amazon Cognito sends the flag as a string.
        let verified = claims.get("email_verified");
        if verified.is_some_and(|flag| *flag == false || *flag == "false") {
            claims.remove("email");
        }
        Self { claims }
    }

    /// The strings in a claim. A name with dots that is not a claim itself selects a nested one.
    pub fn strings(&self, name: &str) -> Vec<&str> {
        let claim = self.claims.get(name).or_else(|| {
            let mut path = name.split('.');
            let outer = self.claims.get(path.next()?)?;
            path.try_fold(outer, |value, key| value.get(key))
        });
        match claim.and_then(Value::as_array) {
            Some(items) => items.iter().filter_map(Value::as_str).collect(),
            None => Vec::from_iter(claim.and_then(Value::as_str)),
        }
    }

    /// Whether the token has only a marker in place of this claim, as in a groups overage of
    /// Microsoft Entra ID.
    pub fn omits(&self, name: &str) -> bool {
        // OpenID Connect Core 1.0, section 5.6.2.
        let elsewhere = self.claims.get("_claim_names");
        let is_elsewhere = elsewhere.is_some_and(|names| names.get(name).is_some());
        // Entra ID sends this flag instead where the token must fit into a URL.
        let flag = self.claims.get("hasgroups");
        let has_groups = flag.is_some_and(|flag| *flag == true || *flag == "true");
        self.strings(name).is_empty() && (is_elsewhere || (name == "groups" && has_groups))
    }
}

const BAD_SIGNATURE: &str = "its signature is not the issuer's";

/// Returns `None` if another key might verify the token.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other kinds are about keys and encodings"
)]
fn refusal(error: &Error) -> Option<String> {
    let cause = match error.kind() {
        ErrorKind::ExpiredSignature => "it has expired",
        ErrorKind::ImmatureSignature => "it is not valid yet",
        ErrorKind::InvalidIssuer => "its `iss` claim is not `http.oidc.issuer`",
        ErrorKind::InvalidAudience => "its `aud` claim lacks `http.oidc.audience`",
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            return Some(format!("it has no valid `{claim}` claim"));
        }
        _ => return None,
    };
    Some(cause.to_owned())
}
