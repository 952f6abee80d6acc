//! Takes the name and the role of a caller from the claims of a verified OIDC token.

use axum::http::HeaderMap;

use super::{Caller, bearer_token, text};
use crate::http::operations::response::{ApiError, ErrorCode};
use crate::http::operations::tokens::{Role, User};
use redrive_auth::oidc::Verifier;
use redrive_core::operator::control::is_name;
use redrive_core::time::Monotonic;
use redrive_topology::model::{Oidc, OidcRoles};

/// The header of oauth2-proxy's `--pass-access-token`.
const FORWARDED_TOKEN: &str = "x-forwarded-access-token";

pub(in crate::http::operations) struct OidcLogin {
    verifier: Verifier,
    spec: Oidc,
}

impl OidcLogin {
    /// Does not contact the issuer.
    pub(in crate::http::operations) fn new(spec: &Oidc) -> Result<Self, String> {
        Ok(Self {
            verifier: Verifier::new(spec)?,
            spec: spec.clone(),
        })
    }

    /// The token in the first of the proxy's headers that the request has.
    pub(super) fn forwarded_token<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let value = [FORWARDED_TOKEN]
            .into_iter()
            .chain(self.spec.token_headers.iter().map(String::as_str))
            .find_map(|name| text(headers, name))?;
        Some(bearer_token(value).unwrap_or(value))
    }

    pub(super) async fn caller(&self, token: &str, now: Monotonic) -> Result<Caller, ApiError> {
        let refused = |why: String| {
            let words = format!(
                "the OIDC token is refused: {why}\nhint: sign in again, or check `http.oidc`"
            );
            ApiError::new(ErrorCode::SignInRequired, words)
        };
        let token = self.verifier.verify(token, now).await.map_err(refused)?;
        let Oidc {
            name_claim,
            role_claim,
            ..
        } = &self.spec;
        let mut names = [name_claim.as_str(), "sub"]
            .into_iter()
            .flat_map(|claim| token.strings(claim));
        let name = names
            .find(|name| is_name(name))
            .ok_or_else(|| refused(format!("neither `{name_claim}` nor `sub` is a valid name")))?;
        let OidcRoles {
            viewer,
            operator,
            admin,
        } = &self.spec.roles;
        let values = token.strings(role_claim);
        let (role, _) = [(Role::Admin, admin), (Role::Operator, operator), (Role::Viewer, viewer)]
            .into_iter()
            .find(|(_, mapped)| mapped.iter().any(|value| values.contains(&value.as_str())))
            .ok_or_else(|| {
                let words = if token.omits(role_claim) {
                    format!(
                        "`{name}` has no role: the issuer omitted the `{role_claim}` claim, as Entra ID does for a user in too many groups (groups overage)\n\
                         hint: have the issuer send only the groups that are assigned to the application, or use app roles and set `http.oidc.role-claim` to `roles`"
                    )
                } else {
                    format!(
                        "`{name}` has no role\nhint: the token's `{role_claim}` claim needs a value from `http.oidc.roles`"
                    )
                };
                ApiError::new(ErrorCode::Forbidden, words)
            })?;
        Ok(Caller {
            user: User {
                name: name.to_owned(),
                role,
            },
            is_oidc: true,
        })
    }
}

#[cfg(test)]
mod mock;
#[cfg(test)]
mod tests;
