//! Parses broker addresses, listen addresses and URLs.

use std::net::{Ipv4Addr, SocketAddr};

use crate::code::Code;
use crate::kind::Parsed;
use crate::model::Text;
use crate::parser::ParseResult;
use crate::shape::Shape;
use crate::value::{ResolvedString, StringOrigin};

/// The values of `security.protocol`, which brokers and cloud consoles print in front of an
/// address.
const SECURITY_PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// Parses a list of `host:port`, separated by commas or newlines. A prefix such as `SASL_SSL://`
/// must match `security_protocol`.
pub(crate) fn brokers(
    resolved: &ResolvedString<'_>,
    security_protocol: &str,
) -> ParseResult<Vec<String>> {
    let refuse = |what: &str, hint: &str| {
        resolved.report(Code::BadAddress, format!("{resolved} {what}"), hint)
    };
    let malformed = || {
        refuse(
            "is not the address of a broker",
            "`host:port`, like `localhost:9092` or `[::1]:9092`",
        )
    };
    let broker = |text: &str| {
        let (scheme, broker) = text.split_once("://").unwrap_or((security_protocol, text));
        if !is_host_and_port(broker) {
            return Err(malformed());
        }
        if scheme.eq_ignore_ascii_case(security_protocol) {
            return Ok(broker.to_owned());
        }
        let named = SECURITY_PROTOCOLS
            .into_iter()
            .find(|known| known.eq_ignore_ascii_case(scheme));
        let named = named.ok_or_else(malformed)?;
        Err(refuse(
            &format!(
                "names the protocol `{named}`, but `security.protocol` is `{security_protocol}`"
            ),
            &format!(
                "set `\"security.protocol\" = \"{named}\"` under `[kafka.properties]`, or remove the prefix"
            ),
        ))
    };
    let listed = resolved
        .text
        .split([',', '\n'])
        .map(str::trim)
        .filter(|text| !text.is_empty());
    let brokers: Vec<String> = listed.map(broker).collect::<ParseResult<_>>()?;
    if brokers.is_empty() {
        Err(malformed())
    } else {
        Ok(brokers)
    }
}

/// Parses a listen address: `0.0.0.0:9400`, `localhost:9400`, or `:9400` for all IPv4 interfaces.
pub fn parse_listener(text: &str) -> Result<SocketAddr, &'static str> {
    let text = text.trim();
    let text = text
        .strip_prefix("http://")
        .map_or(text, |rest| rest.trim_end_matches('/'));
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    if text.parse::<u16>().is_ok() {
        return Err("it has a port but no host; write `:PORT` for all, or `localhost:PORT`");
    }
    let (host, port) = text.rsplit_once(':').ok_or("it has no port")?;
    let port = port
        .parse()
        .map_err(|_| "its port is not a number from 0 to 65535")?;
    match host.to_ascii_lowercase().as_str() {
        "" | "*" => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
        "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
        _ => Err("its host is not `localhost`, an IPv4 address, or an IPv6 address in brackets"),
    }
}

/// A listen address.
pub(crate) const LISTENER: Parsed<SocketAddr> = Parsed(Shape::Text, |field| {
    let resolved = field.resolved()?;
    parse_listener(&resolved.text).map_err(|cause| {
        let message = format!("{resolved} is not a valid listen address: {cause}");
        let hint = "like `0.0.0.0:9400`, `:9400` or `localhost:9400`";
        field.report(Code::BadAddress, message, hint)
    })
});

/// Describes the service behind a URL in diagnostics.
pub(crate) struct Peer {
    name: &'static str,
    example: &'static str,
    secrets: &'static str,
}

const HANDLER: Peer = Peer {
    name: "a handler",
    example: "like `http://localhost:8080/orders`",
    secrets: "pass credentials in `headers` or `token`, from an environment variable or a file",
};
pub(crate) const COLLECTOR: Peer = Peer {
    name: "a collector",
    example: "like `http://localhost:4318`: OTLP over HTTP, not gRPC",
    secrets: "pass credentials in `headers`, from an environment variable or a file",
};

pub(crate) const REGISTRY: Peer = Peer {
    name: "a schema registry",
    example: "like `http://localhost:8081`",
    secrets: "pass credentials in `auth`, from an environment variable or a file",
};

pub(crate) const TOKEN_SERVER: Peer = Peer {
    name: "a token server",
    example: "like `https://login.example.com/oauth2/token`",
    secrets: "pass credentials in `client-id` and `client-secret`",
};

pub(crate) const ISSUER: Peer = Peer {
    name: "an OIDC issuer",
    example: "like `https://login.example.com/realms/shop`",
    secrets: "remove them: an issuer's keys are public",
};

pub(crate) const PROXY: Peer = Peer {
    name: "a proxy",
    example: "like `http://proxy:3128`",
    secrets: "write `proxy = { url = \"…\", user = \"…\", password = { env = \"…\" } }`",
};

/// Validates the URL of a handler.
pub(crate) fn url(resolved: &ResolvedString<'_>) -> ParseResult<Text> {
    url_of(resolved, &HANDLER)
}

/// Validates the URL of `peer`. A URL that may contain a password is hidden in diagnostics.
pub(crate) fn url_of(resolved: &ResolvedString<'_>, peer: &Peer) -> ParseResult<Text> {
    let text = resolved.text.as_str();
    let rest = ["http://", "https://"]
        .into_iter()
        .find_map(|scheme| text.strip_prefix(scheme));
    let authority = rest.and_then(|rest| rest.split(['/', '?', '#']).next());
    let wrong = if authority.is_some_and(|authority| authority.contains('@')) {
        resolved.parser.hide(&resolved.at);
        (
            "the URL contains a user name or password".to_owned(),
            peer.secrets,
        )
    } else if text.contains(|c: char| c.is_whitespace() || c.is_control())
        || !authority.is_some_and(is_authority)
    {
        let shown = match resolved.from {
            StringOrigin::Literal | StringOrigin::Default(_) => resolved.to_string(),
            StringOrigin::Variable(ref name) => {
                format!("the value of environment variable `{name}`")
            }
            StringOrigin::File(ref path) => format!("the text of file `{}`", path.display()),
        };
        (
            format!("{shown} is not a URL of {}", peer.name),
            peer.example,
        )
    } else if text.contains('#') {
        (
            format!("{resolved} has a fragment, which is never sent"),
            "remove the `#` and the text after it",
        )
    } else {
        return Ok(resolved.as_url());
    };
    let (message, hint) = wrong;
    Err(resolved.report(Code::BadUrl, message, hint))
}

/// A host, with or without a port.
fn is_authority(text: &str) -> bool {
    is_host(text) || is_host_and_port(text)
}

fn is_host_and_port(text: &str) -> bool {
    let port = |port: &str| {
        port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|p| p > 0)
    };
    text.rsplit_once(':')
        .is_some_and(|(host, end)| is_host(host) && port(end))
}

fn is_host(text: &str) -> bool {
    let bracketed = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    match bracketed {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
            // A name that ends in a number is an address
            // (<https://url.spec.whatwg.org/#ends-in-a-number-checker>).
            let last = text
                .rsplit('.')
                .find(|label| !label.is_empty())
                .unwrap_or_default();
            if last.bytes().all(|b| b.is_ascii_digit()) || last.starts_with("0x") {
                return text.parse::<Ipv4Addr>().is_ok();
            }
            text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
                && text.chars().all(legal)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_an_ip_address_localhost_or_every_interface() {
        for (text, address) in [
            ("localhost:9400", "127.0.0.1:9400"),
            ("http://127.0.0.1:9400/", "127.0.0.1:9400"),
            (":9400", "0.0.0.0:9400"),
            ("[::]:0", "[::]:0"),
        ] {
            assert_eq!(parse_listener(text), Ok(address.parse().unwrap()), "{text}");
        }
        for (text, cause) in [
            ("9400", "no host"),
            ("localhost", "no port"),
            (":65536", "its port"),
            ("web:80", "its host"),
        ] {
            assert!(parse_listener(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn hosts_have_names_or_addresses_and_ports_in_range() {
        for good in [
            "localhost:9092",
            "kafka-0.kafka:9092",
            "10.0.0.1:1",
            "[::1]:9092",
            "my_host:65535",
        ] {
            assert!(is_host_and_port(good), "{good}");
        }
        for bad in [
            "",
            "localhost",
            ":9092",
            "a:",
            "a:0",
            "a:65536",
            "a:+1",
            "a b:1",
            "::1:9092",
            "[::1]",
            "PLAINTEXT://a:1",
            "10.0.0.256:1",
            "10.1:1",
        ] {
            assert!(!is_host_and_port(bad), "{bad}");
        }
    }
}
