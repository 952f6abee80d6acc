//! Serves the files of the web console. Its sources are in `web/`, whose build writes `assets/`.

use std::future::ready;
use std::net::SocketAddr;

use axum::Router;
use axum::body::Bytes;
use axum::http::header;
use axum::routing::get;

const PAGE: &str = include_str!("../../assets/index.html");
const SCRIPT: &str = include_str!("../../assets/console.min.js");
const STYLES: &str = include_str!("../../assets/console.min.css");
const LICENSES: &str = include_str!("../../assets/licenses.txt");

/// It allows neither inline code nor anything from another origin.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'";

/// Where this process serves the admin API.
#[derive(Clone, Copy, Debug)]
pub(super) enum AdminPort {
    This,
    At(SocketAddr),
    Off,
}

pub(super) fn routes<S: Clone + Send + Sync + 'static>(admin: AdminPort) -> Router<S> {
    // A page with actions must not be framed, which prevents clickjacking.
    let (place, frames) = match admin {
        AdminPort::This => ("this".to_owned(), "; frame-ancestors 'none'"),
        AdminPort::At(address) => (address.to_string(), ""),
        AdminPort::Off => ("off".to_owned(), ""),
    };
    let file = |kind: &str, content: Bytes| {
        let headers = [
            (header::CONTENT_TYPE, format!("text/{kind}; charset=utf-8")),
            (header::CONTENT_SECURITY_POLICY, format!("{POLICY}{frames}")),
            (header::CACHE_CONTROL, "no-cache".to_owned()),
        ];
        get(move || ready((headers, content)))
    };
    Router::new()
        .route("/", file("html", PAGE.replace("{admin}", &place).into()))
        .route("/console.min.js", file("javascript", SCRIPT.into()))
        .route("/console.min.css", file("css", STYLES.into()))
        .route("/licenses.txt", file("plain", LICENSES.into()))
}
