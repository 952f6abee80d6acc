//! TLS and logins for calls to handlers, schema registries and span collectors, and verification of
//! OIDC tokens.

use std::error::Error;

use redrive_topology::model::{ClientLogin, Token};
use redrive_topology::secret;

mod oauth;
pub mod oidc;
mod reloaded;
pub mod retry_after;
pub mod tls;

pub use oauth::{AccessTokens, CallId, Rejection};
pub use reloaded::Reloaded;

/// Configures a client that follows no redirects and ignores the proxy variables of the environment.
pub fn http_client_builder(
    trust: tls::Trust<'_>,
    login: &ClientLogin,
) -> Result<reqwest::ClientBuilder, String> {
    let tls = tls::client(trust, login.certificate.as_ref()).map_err(|error| error.to_string())?;
    let mut builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy();
    if let Some(spec) = &login.proxy {
        let mut proxy = reqwest::Proxy::all(&spec.url).map_err(|error| root_cause(&error))?;
        if let Some((user, password)) = &spec.login {
            proxy = proxy.basic_auth(user, &password.plain);
        }
        builder = builder.proxy(proxy);
    }
    Ok(builder)
}

/// Returns the current text of a secret.
pub fn read_secret(source: &Token) -> Result<String, String> {
    match source {
        Token::Fixed(text) => Ok(text.plain.clone()),
        Token::File(path) => secret::read(path)
            .map_err(|error| format!("the file `{}` cannot be read: {error}", path.display())),
    }
}

/// The innermost error. The outer ones of an HTTP client quote the URL, which may contain secrets.
pub fn root_cause(error: &dyn Error) -> String {
    let cause = std::iter::successors(error.source(), |&cause| cause.source()).last();
    cause.map_or_else(|| error.to_string(), ToString::to_string)
}
