//! Parses `[http]`: the listeners for probes and metrics, and for the admin API.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::address::LISTENER;
use crate::code::Code;
use crate::key::{Key, Setting, key, table};
use crate::kind::{OrWord, Parsed, SWITCH, TEXT};
use crate::model::{AdminListen, Http, Oidc};
use crate::parser::ParseResult;
use crate::section::Section;
use crate::shape::{Shape, TableKeys};

mod oidc;

pub(crate) fn read(top: &Section<'_>) -> ParseResult<Http> {
    let http = HTTP.section(top);
    let listen = LISTEN.read(&http);
    Ok(Http {
        listen,
        admin_listen: admin_listen(&http, listen),
        tokens_file: TOKENS_FILE.read(&http).map(PathBuf::from),
        compat: COMPAT.read(&http),
        oidc: OIDC.try_read(&http)?,
    })
}

fn admin_listen(http: &Section<'_>, listen: SocketAddr) -> AdminListen {
    let Some(mut address) = ADMIN_LISTEN.read(http) else {
        return AdminListen::Off;
    };
    let Some(field) = ADMIN_LISTEN.field(http) else {
        // If the main port is ephemeral, make the admin port ephemeral too.
        if listen.port() == 0 {
            address.set_port(0);
        }
        return AdminListen::IfFree(address);
    };
    if !address.ip().is_loopback()
        && TOKENS_FILE.field(http).or(OIDC.field(http)).is_none()
        && let Ok(resolved) = field.resolved()
    {
        let message = format!(
            "`{}`: {resolved} is reachable from other machines, which needs a configured login",
            field.path
        );
        let hint = "set `tokens-file` or `oidc`, or listen on `127.0.0.1`";
        field.report(Code::NeedsTokens, message, hint);
    }
    AdminListen::At(address)
}

pub(crate) const HTTP: Key = key(
    "http",
    &Shape::Table(&HTTP_TABLE),
    "Listeners for probes, metrics, the web UI and the admin API.",
);

table!(
    const HTTP_TABLE: TableKeys = TableKeys::new("http");

    const LISTEN: Setting<SocketAddr> = key(
        "listen",
        &LISTENER,
        "The address that serves `/live`, `/ready`, `/metrics` and the [web UI](../operations/web-ui.md). Default: {default}.",
    )
    .with_default("0.0.0.0:9400");

    const ADMIN_LISTEN: Setting<Option<SocketAddr>> = key(
        "admin-listen",
        &OrWord(LISTENER, "off"),
        "The address of the [admin API](admin-http.md), which reads and replays dead letters. A non-loopback address needs `tokens-file` or `oidc`. Default: {default}, if that port is free.",
    )
    .with_default("127.0.0.1:9401");

    const TOKENS_FILE: Key<String> = key(
        "tokens-file",
        &TEXT,
        "The path of the file with the tokens and roles for the admin API. Without it and `oidc`, each process [generates a token](admin-http.md#the-generated-token).",
    );

    const OIDC: Key<Oidc> = key(
        "oidc",
        &Parsed(Shape::Table(&oidc::OIDC_TABLE), oidc::read),
        "Accepts the tokens of an OpenID Connect issuer on the admin port.",
    );

    const COMPAT: Setting<bool> = key(
        "compat",
        &SWITCH,
        "Also exports the lag of due records as `kafka_consumergroup_group_lag` and `kafka_consumergroup_group_lag_seconds`, for existing dashboards and autoscalers. Default: {default}.",
    )
    .with_default("false");
);
