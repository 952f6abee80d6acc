//! Validates the request headers of handlers, the schema registry and the span exporter.

use crate::code::Code;
use crate::model::{FRAMING_HEADERS, HttpProtocol, IDENTITY_HEADERS, Text};
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::Field;
use redrive_core::record::HeaderName;

pub(crate) fn header(field: &Field<'_>, protocol: HttpProtocol) -> ParseResult<(String, Text)> {
    // Gateways route by a `Host` header that differs from the URL's host.
    let is_host = field.name.eq_ignore_ascii_case("host");
    if is_host && protocol == HttpProtocol::Http2 {
        // RFC 9113, section 8.3.1.
        let message = format!(
            "`{}` cannot be sent with `protocol = \"http2\"`",
            field.name
        );
        let hint = "HTTP/2 takes the host from `url`: set it there, or remove `protocol`";
        return Err(field.report_key(Code::BadHeader, message, hint));
    }
    let name = if is_host {
        Ok(())
    } else {
        check_name(field.parser, &field.key_at, field.name)
    };
    let value = field.sent_text()?;
    name?;
    check_value(field, &value)?;
    Ok((field.name.to_owned(), value))
}

/// Checks that `name` is a valid HTTP header name.
pub(crate) fn check_token(parser: &Parser<'_>, at: &ByteRange, name: &str) -> ParseResult<()> {
    // RFC 9110, section 5.6.2: token.
    let token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    if name.is_empty() || !name.chars().all(token) {
        let message = format!("`{name}` is not a valid HTTP header name");
        return Err(parser.report(Code::BadHeader, at, message));
    }
    Ok(())
}

/// Checks that `name` is a valid header name and is not reserved.
pub(crate) fn check_name(parser: &Parser<'_>, at: &ByteRange, name: &str) -> ParseResult<()> {
    check_token(parser, at, name)?;
    let lower = name.to_ascii_lowercase();
    if lower.starts_with("redrive-")
        || IDENTITY_HEADERS.contains(&lower.as_str())
        || FRAMING_HEADERS.contains(&lower.as_str())
    {
        let message = format!("header `{name}` is set by redrive itself");
        return Err(parser.report(Code::ReservedHeader, at, message));
    }
    Ok(())
}

/// Allows visible ASCII, spaces and tabs, which all servers accept (RFC 9110, section 5.5).
pub(crate) fn check_value(field: &Field<'_>, value: &Text) -> ParseResult<()> {
    if value
        .plain
        .chars()
        .all(|c| c == '\t' || c == ' ' || c.is_ascii_graphic())
    {
        return Ok(());
    }
    let message = format!(
        "the value of `{}` contains a character that HTTP does not allow",
        field.path
    );
    let hint = "use only printable ASCII characters and tabs";
    Err(field.report(Code::BadHeader, message, hint))
}

/// Checks that each header has only one source: a login, `headers` or the record.
pub(crate) fn check_once(
    parser: &Parser<'_>,
    logins: &[Option<Field<'_>>],
    named: &[Field<'_>],
    forwarded: &[(HeaderName, ByteRange)],
) {
    let logins = logins.iter().flatten();
    let logins = logins.map(|field| ("authorization", &field.key_at, field.name));
    let named = named
        .iter()
        .map(|field| (field.name, &field.key_at, "headers"));
    let forwarded = forwarded
        .iter()
        .map(|(name, at)| (name.as_str(), at, "forward-headers"));
    let mut all: Vec<_> = logins.chain(named).chain(forwarded).collect();
    all.sort_by_key(|(_, at, _)| at.start);
    for (index, (name, at, by)) in all.iter().enumerate() {
        let mut before = all.iter().take(index);
        if let Some((_, _, first)) = before.find(|(other, _, _)| other.eq_ignore_ascii_case(name)) {
            let message = format!("header `{name}` is given by `{by}` and already by `{first}`");
            parser.report_with_hint(Code::HeaderTwice, at, message, "keep one of them");
        }
    }
}
