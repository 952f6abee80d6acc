//! An OIDC issuer on loopback, and the keys that sign its tokens.

use std::future::ready;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{StatusCode, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, KeyPair, RsaKeyPair, RsaPublicKeyComponents};
use serde_json::{Value, json};

use crate::http::{Listener, serve};

pub(super) struct Issuer {
    pub(super) listener: Listener,
    pub(super) state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) url: String,
    pub(super) keys: Vec<Value>,
    pub(super) is_down: bool,
    /// The number of requests for the discovery document.
    pub(super) fetches: usize,
}

impl Issuer {
    pub(super) fn start(keys: Vec<Value>) -> Self {
        let state = Arc::new(Mutex::new(State {
            keys,
            ..State::default()
        }));
        let shared = Arc::clone(&state);
        let routes = Router::new().fallback(move |uri: Uri| {
            let mut state = shared.lock().unwrap();
            let body = match uri.path() {
                "/.well-known/openid-configuration" => {
                    state.fetches += 1;
                    json!({ "issuer": state.url, "jwks_uri": format!("{}/keys", state.url) })
                }
                "/keys" => json!({ "keys": state.keys }),
                _ => Value::Null,
            };
            let status = if state.is_down {
                StatusCode::SERVICE_UNAVAILABLE
            } else {
                StatusCode::OK
            };
            ready((status, body.to_string()))
        });
        let listener = serve("issuer", ([127, 0, 0, 1], 0).into(), 1, routes).unwrap();
        state.lock().unwrap().url = format!("http://{}", listener.address());
        Self { listener, state }
    }
}

pub(super) enum Key {
    Rsa(Box<RsaKeyPair>),
    Ec(Box<EcdsaKeyPair>),
}

impl Key {
    /// Always the same key, because `ring` cannot generate one.
    pub(super) fn rsa() -> Self {
        let pem = include_str!("../../../../../../../tests/it/fixtures/oidc/issuer.key");
        let text: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
        Self::Rsa(Box::new(
            RsaKeyPair::from_pkcs8(&STANDARD.decode(text).unwrap()).unwrap(),
        ))
    }

    pub(super) fn new_ec() -> Self {
        let curve = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(curve, &random).unwrap();
        Self::Ec(Box::new(
            EcdsaKeyPair::from_pkcs8(curve, key.as_ref(), &random).unwrap(),
        ))
    }

    pub(super) fn public(&self) -> &[u8] {
        match self {
            Self::Rsa(key) => key.public_key().as_ref(),
            Self::Ec(key) => key.public_key().as_ref(),
        }
    }

    pub(super) fn jwk(&self, id: &str) -> Value {
        match self {
            Self::Rsa(key) => {
                let parts = RsaPublicKeyComponents::<Vec<u8>>::from(key.public());
                json!({ "kty": "RSA", "use": "sig", "kid": id, "n": encode(parts.n), "e": encode(parts.e) })
            }
            Self::Ec(_) => {
                let (x, y) = self.public()[1..].split_at(32);
                json!({ "kty": "EC", "crv": "P-256", "kid": id, "x": encode(x), "y": encode(y) })
            }
        }
    }

    pub(super) fn sign(&self, id: &str, claims: &Value) -> String {
        let algorithm = match self {
            Self::Rsa(_) => "RS256",
            Self::Ec(_) => "ES256",
        };
        self.sign_with_header(&json!({ "alg": algorithm, "kid": id }), claims)
    }

    pub(super) fn sign_with_header(&self, header: &Value, claims: &Value) -> String {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(key) => jwt_with_header(header, claims, |message| {
                let mut signed = vec![0; key.public().modulus_len()];
                key.sign(&signature::RSA_PKCS1_SHA256, &random, message, &mut signed)
                    .unwrap();
                signed
            }),
            Self::Ec(key) => jwt_with_header(header, claims, |message| {
                key.sign(&random, message).unwrap().as_ref().to_vec()
            }),
        }
    }
}

pub(super) fn jwt(
    algorithm: &str,
    id: &str,
    claims: &Value,
    sign: impl Fn(&[u8]) -> Vec<u8>,
) -> String {
    jwt_with_header(&json!({ "alg": algorithm, "kid": id }), claims, sign)
}

fn jwt_with_header(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = format!(
        "{}.{}",
        encode(header.to_string()),
        encode(claims.to_string())
    );
    format!("{message}.{}", encode(sign(message.as_bytes())))
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
