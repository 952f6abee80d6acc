//! Encrypts the token in the session cookie, because browsers send a cookie to every port of its host.
//!
//! The web UI draws a one-time pad at each sign-in, keeps it in the storage of its origin, and sends it
//! with every request. Without a key, the cookie holds the token itself.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::text;

const HEADER: &str = "redrive-session-key";

/// The cookie's value. `None` if the key is not as long as the token.
pub(super) fn encrypt(token: &str, request: &HeaderMap) -> Option<String> {
    match text(request, HEADER) {
        Some(key) => Some(URL_SAFE_NO_PAD.encode(xor(token.as_bytes(), key)?)),
        None => Some(token.to_owned()),
    }
}

pub(super) fn decrypt(cookie: &str, request: &HeaderMap) -> Option<String> {
    match text(request, HEADER) {
        Some(key) => String::from_utf8(xor(&URL_SAFE_NO_PAD.decode(cookie).ok()?, key)?).ok(),
        None => Some(cookie.to_owned()),
    }
}

/// Links and event streams cannot have headers, so they have the key as their query.
pub(in crate::http::operations) async fn from_query(mut request: Request) -> Request {
    let query = request.uri().query().unwrap_or_default();
    if let Some(key) = query.strip_prefix("session-key=")
        && let Ok(key) = HeaderValue::from_str(key)
    {
        request.headers_mut().insert(HEADER, key);
    }
    request
}

fn xor(bytes: &[u8], key: &str) -> Option<Vec<u8>> {
    let key = URL_SAFE_NO_PAD.decode(key).ok()?;
    let mixed = bytes.iter().zip(&key).map(|(byte, pad)| byte ^ pad);
    (key.len() == bytes.len()).then(|| mixed.collect())
}
