//! Sign-in on the admin port with OpenID Connect.

use std::path::PathBuf;

use crate::model::ClientLogin;

/// Whose tokens the admin port accepts, and what their claims mean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oidc {
    /// The exact `iss` claim, and the base URL of discovery.
    pub issuer: String,
    /// A value that the `aud` claim must have.
    pub audience: String,
    /// The claim with the operator's name.
    pub name_claim: String,
    /// The claim whose values give roles.
    pub role_claim: String,
    /// The values of that claim.
    pub roles: OidcRoles,
    /// Further certificate authorities for the issuer.
    pub ca_file: Option<PathBuf>,
    /// How the issuer is reached. It has at most a proxy.
    pub login: ClientLogin,
    /// Further request headers that may carry a token, in lower case and in the order of the file.
    pub token_headers: Vec<String>,
}

/// The values of the role claim that give each role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OidcRoles {
    /// Those of a viewer.
    pub viewer: Vec<String>,
    /// Those of an operator.
    pub operator: Vec<String>,
    /// Those of an admin.
    pub admin: Vec<String>,
}
