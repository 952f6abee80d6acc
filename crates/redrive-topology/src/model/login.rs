//! How an HTTP client reaches its server and logs in.

use std::path::PathBuf;

use crate::model::{Text, Token};

/// The settings that handlers and the schema registry share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientLogin {
    /// For mutual TLS.
    pub certificate: Option<ClientCertificate>,
    /// The source of access tokens.
    pub oauth2: Option<OAuth2>,
    /// The proxy for all requests, including those to the token server.
    pub proxy: Option<Proxy>,
}

/// The PEM files of a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The certificate, followed by its chain.
    pub cert_file: PathBuf,
    /// The unencrypted private key.
    pub key_file: PathBuf,
}

/// A client of the OAuth 2.0 client credentials grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuth2 {
    /// The token endpoint.
    pub token_url: Text,
    /// The client's id.
    pub client_id: String,
    /// `None` if a certificate (RFC 8705) or an assertion identifies the client.
    pub client_secret: Option<Token>,
    /// Where the id and the secret are sent.
    pub client_auth: ClientAuth,
    /// The requested scopes.
    pub scopes: Vec<String>,
    /// Further form parameters, such as `audience`.
    pub parameters: Vec<(String, Text)>,
    /// The parameter `client_assertion` (RFC 7521), which is not in `parameters`.
    pub client_assertion: Option<Token>,
}

impl OAuth2 {
    /// The name of the form parameter with the assertion.
    pub const ASSERTION: &str = "client_assertion";
}

/// How a client sends its credentials to the token endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// `client_secret_basic`.
    Basic,
    /// `client_secret_post`.
    Body,
}

/// An HTTP proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// `http://host:port`.
    pub url: String,
    /// The user and password for basic authentication.
    pub login: Option<(String, Text)>,
}
