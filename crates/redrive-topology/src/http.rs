//! Parses `[http]`: the listeners for probes and metrics, and for the admin API.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use crate::address;
use crate::code::Code;
use crate::model::{AdminListen, Http};
use crate::parser::{ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{CustomKey, SwitchKey, custom, switch};
use crate::shape::{OFF, Shape, TableKeys, key};
use crate::value::or;

mod oidc;

const ADMIN_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9401);

pub(crate) fn read(parser: &Parser<'_>, top: &Section<'_>) -> ParseResult<Http> {
    let http = top.section(parser, "http", HTTP);
    let listen: SocketAddr = LISTEN.read_with(&http, |field| {
        field
            .resolved(parser)
            .and_then(|resolved| address::listener(parser, &resolved))
    });
    let tokens_file = or(http.field("tokens-file"), None, |field| {
        field.string(parser).map(|path| Some(PathBuf::from(path)))
    });
    // If the main port is ephemeral, make the admin port ephemeral too.
    let default_address = SocketAddr::new(
        ADMIN_LISTEN.ip(),
        if listen.port() == 0 {
            0
        } else {
            ADMIN_LISTEN.port()
        },
    );
    let given = |field: Field<'_>| {
        let resolved = field.resolved(parser)?;
        if field.is_off() {
            return Ok(AdminListen::Off);
        }
        let address = address::listener(parser, &resolved)?;
        let has_login = http.field("tokens-file").or(http.field("oidc")).is_some();
        if !address.ip().is_loopback() && !has_login {
            let message = format!(
                "`{}`: at {resolved} anybody could read and replay dead letters",
                field.path
            );
            let hint = "set `tokens-file` or `oidc`, or listen on `127.0.0.1`";
            return Err(parser.report_with_hint(Code::NeedsTokens, &resolved.at, message, hint));
        }
        Ok(AdminListen::At(address))
    };
    let oidc = http.field("oidc").map(|field| oidc::read(parser, &field));
    Ok(Http {
        listen,
        admin_listen: or(
            http.field("admin-listen"),
            AdminListen::IfFree(default_address),
            given,
        ),
        tokens_file,
        compat: COMPAT.read(parser, &http),
        oidc: oidc.transpose()?,
    })
}

const COMPAT: SwitchKey = switch(
    "compat",
    "Also exports the lag of due records as `kafka_consumergroup_group_lag` and `kafka_consumergroup_group_lag_seconds`, for existing dashboards and autoscalers. Default: {default}.",
)
.with_default(false);

const LISTEN: CustomKey<SocketAddr> = custom(
    "listen",
    Shape::Text,
    |address| format!("\"{address}\""),
    "The address that serves `/live`, `/ready`, `/metrics` and the [web UI](../operations/web-ui.md). Default: {default}.",
)
.with_default(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 9400));

pub(crate) const HTTP: TableKeys = TableKeys {
    id: "http",
    keys: &[
        LISTEN.key(),
        key(
            "admin-listen",
            Shape::AnyOf(&[Shape::Text, OFF]),
            r#"The address of the [admin API](admin-http.md), which reads and replays dead letters. A non-loopback address needs `tokens-file` or `oidc`. Default: `"127.0.0.1:9401"`, if that port is free."#,
        ),
        key(
            "tokens-file",
            Shape::Text,
            "The path of the file with the tokens and roles for the admin API.",
        ),
        key(
            "oidc",
            Shape::Table(&oidc::OIDC),
            "Accepts the tokens of an OpenID Connect issuer on the admin port.",
        ),
        COMPAT.key(),
    ],
};
