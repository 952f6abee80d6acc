//! Parses `[[pipeline.NAME.failure]]`: the rules that assign a class, a reason and tiers to
//! failures.

use std::ops::RangeInclusive;

use crate::code::Code;
use crate::key::{Key, Setting, key, required, table};
use crate::kind::{Numbers, Parsed, SWITCH, Shaped};
use crate::parser::{ByteRange, ParseResult, collect_all};
use crate::request_header::check_token;
use crate::retry::{self, Retry};
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use redrive_core::failure::classify::REPLAY_REASONS;
use redrive_core::failure::outcome::AFTER_SUCCESS;
use redrive_core::failure::rule::{Condition, Rule, Stage};
use redrive_core::record::class::{Class, Reason, ReasonName};
use redrive_core::record::position::TierIndex;
use redrive_core::time::format_duration;

mod reach;

/// The valid failure rules, in file order.
pub(crate) struct Rules {
    pub(crate) list: Vec<PlacedRule>,
    /// Whether the rules come from `defaults`. Inherited rules need not apply to every pipeline.
    inherited: bool,
}

/// A rule and its position in the file.
pub(crate) struct PlacedRule {
    pub(crate) rule: Rule,
    pub(crate) at: ByteRange,
}

impl Rules {
    /// Reads the pipeline's own rules, or else those of `defaults`.
    pub(crate) fn read(pipeline: &Section<'_>, retry: &Retry) -> Self {
        let placed = |item: Field<'_>| {
            Some(PlacedRule {
                rule: rule(&item, pipeline, retry).ok()?,
                at: item.at,
            })
        };
        Self {
            list: FAILURE.read_with(pipeline, |field| {
                Ok(field.items()?.into_iter().filter_map(placed).collect())
            }),
            inherited: FAILURE.own_field(pipeline).is_none(),
        }
    }
}

fn rule(item: &Field<'_>, pipeline: &Section<'_>, retry: &Retry) -> ParseResult<Rule> {
    let section = item.section(FAILURE_TABLE)?;
    let when = condition(&section);
    let class = CLASS.require(&section, "\"transient\"").and_then(|field| {
        let class = CLASS.parse(&field)?;
        let decodes = when
            .as_ref()
            .is_ok_and(|when| when.stage == Some(Stage::Decode));
        if decodes && !matches!(class, Class::Permanent | Class::Poison) {
            let message =
                format!("a value that cannot be decoded is not `{class}`: its bytes never change");
            let hint = "write `permanent` or `poison`";
            return Err(field.report(Code::DecodeIsFinal, message, hint));
        }
        Ok(class)
    });
    Ok(Rule {
        reason: REASON.read(&section),
        tiers: TIERS.read_with(&section, |field| tiers(field, pipeline, retry)),
        when: when?,
        class: class?,
        line: Some(item.parser.line(&item.at)),
    })
}

pub(crate) fn condition(section: &Section<'_>) -> ParseResult<Condition> {
    let status = STATUS
        .field(section)
        .map(|field| each(&field, &field.one_or_more(), status));
    let code = CODE.try_read(section);
    let named = HEADER.section(section);
    let headers = HEADER.field(section).map(|field| {
        named.valid_table?;
        each(&field, &named.fields(), header)
    });
    let stage = STAGE.try_read(section);
    let sent = SENT.try_read(section);
    let when = Condition {
        status: status.transpose()?.unwrap_or_default(),
        code: code?.unwrap_or_default(),
        stage: stage?,
        sent: sent?,
        headers: headers.transpose()?.unwrap_or_default(),
    };
    if when == Condition::default() {
        let message = format!("`{}` does not say which failures it matches", section.path);
        let hint = "add `status`, `code`, `stage`, `sent` or `header`";
        return Err(section.report_key(Code::RuleWithoutCondition, message, hint));
    }
    Ok(when)
}

/// Parses every item of one condition key. An empty list is an error, because it would match
/// everything, like an omitted key.
fn each<T>(
    field: &Field<'_>,
    items: &[Field<'_>],
    parse: fn(&Field<'_>) -> ParseResult<T>,
) -> ParseResult<Vec<T>> {
    if items.is_empty() {
        let message = format!("`{}` is empty", field.path);
        let hint = "list at least one value, or remove the key to match any";
        return Err(field.report(Code::RuleNeverMatches, message, hint));
    }
    collect_all(items.iter().map(parse))
}

fn code(item: &Field<'_>) -> ParseResult<String> {
    if let Some(number) = item.value.as_integer() {
        return i64::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|_| item.wrong_type("a string or a 64-bit integer"));
    }
    match item.value.as_bool() {
        Some(flag) => Ok(flag.to_string()),
        None => item.operand(),
    }
}

fn header(field: &Field<'_>) -> ParseResult<(String, String)> {
    check_token(field.parser, &field.key_at, field.name)?;
    // HTTP strips whitespace around a header value (RFC 9110, section 5.5).
    let value = field.operand()?.trim().to_owned();
    Ok((field.name.to_ascii_lowercase(), value))
}

fn status(item: &Field<'_>) -> ParseResult<RangeInclusive<u16>> {
    let classes = [("2xx", 200), ("3xx", 300), ("4xx", 400), ("5xx", 500)];
    let Some((_, first)) = classes.into_iter().find(|(word, _)| item.is_word(word)) else {
        let word = match item.value.as_str() {
            Some(word) if !item.may_be_number() => word,
            Some(_) | None => return STATUS.parse(item).map(|status| status..=status),
        };
        let message = format!("`{}` does not accept `{word}`", item.path);
        let hint = "a number, or one of `2xx`, `3xx`, `4xx`, `5xx`";
        return Err(item.report(Code::UnknownWord, message, hint));
    };
    Ok(first..=first + 99)
}

fn tiers(field: &Field<'_>, pipeline: &Section<'_>, retry: &Retry) -> ParseResult<Vec<TierIndex>> {
    let own = retry::tiers(field)?;
    let ladder = retry.tiers.as_ref().map_err(|reported| *reported)?;
    let found = own.iter().map(|(delay, at)| {
        ladder
            .iter()
            .position(|(tier, _)| tier == delay)
            .map(TierIndex::at)
            .ok_or_else(|| {
                let known: Vec<_> = ladder
                    .iter()
                    .map(|(tier, _)| format_duration(*tier))
                    .collect();
                let message = format!(
                    "`{}` has no tier `{}`",
                    pipeline.path,
                    format_duration(*delay)
                );
                let hint = format!("a rule chooses among `retry.tiers = {known:?}`: add it there");
                field
                    .parser
                    .report_with_hint(Code::NoSuchTier, at, message, hint)
            })
    });
    collect_all(found)
}

/// Parses a user-defined failure reason.
pub(crate) fn reason(field: &Field<'_>) -> ParseResult<ReasonName> {
    let resolved = field.resolved()?;
    match resolved.text.parse() {
        Ok(ref reason @ Reason::Named(ref name))
            if !AFTER_SUCCESS.contains(name) && !REPLAY_REASONS.contains(reason) =>
        {
            Ok(name.clone())
        }
        Ok(_) => {
            let message = format!("reason {resolved} is reserved by redrive");
            Err(field.parser.report(Code::BadReason, &resolved.at, message))
        }
        Err(error) => {
            let hint = "use 1 to 64 of `a-z`, `0-9` and `-`, starting with a letter";
            Err(resolved.report(Code::BadReason, error.to_string(), hint))
        }
    }
}

/// The final response statuses (RFC 9110, section 15).
pub(crate) const STATUSES: Numbers<u16> = Numbers(200..=599);

/// The values that a condition's `code` takes.
pub(crate) const CODES: Parsed<Vec<String>> = Parsed(
    Shape::OneOrMore(&Shape::AnyOf(&[
        Shape::Text,
        Shape::Literal("integer"),
        Shape::Literal("boolean"),
    ])),
    |field| each(field, &field.one_or_more(), code),
);

pub(crate) const CLASSES: [(&str, Class); Class::ALL.len()] = [
    (Class::Permanent.as_str(), Class::Permanent),
    (Class::Transient.as_str(), Class::Transient),
    (Class::Throttled.as_str(), Class::Throttled),
    (Class::Unknown.as_str(), Class::Unknown),
    (Class::Poison.as_str(), Class::Poison),
];

pub(crate) const FAILURE: Setting = key(
    "failure",
    &Shape::List(&Shape::Table(&FAILURE_TABLE)),
    "Rules that classify failures. The first matching rule applies. Default: {default}.",
)
.with_default("[]");

table!(
    const FAILURE_TABLE: TableKeys = TableKeys::new("failure");

    pub(crate) const STATUS: Key<u16> = key(
        "status",
        &Shaped(
            STATUSES,
            Shape::OneOrMore(&Shape::AnyOf(&[
                Shape::Integer,
                Shape::Words(&["2xx", "3xx", "4xx", "5xx"]),
            ])),
        ),
        "Matches a response with one of these statuses: {min} to {max}.",
    );

    pub(crate) const CODE: Key<Vec<String>> = key(
        "code",
        &CODES,
        r#"Matches a response with one of these values at `handler.http.code`; `51` equals `"51"` and `51.0`, and `false` equals `"false"`. For a Rust or passthrough handler, the reason that it returns."#,
    );

    const STAGE: Key<Stage> = key(
        "stage",
        &[
            (Stage::Decode.as_str(), Stage::Decode),
            (Stage::Connect.as_str(), Stage::Connect),
            (Stage::Send.as_str(), Stage::Send),
            (Stage::Response.as_str(), Stage::Response),
            (Stage::Verify.as_str(), Stage::Verify),
        ],
        r#"Matches an undecodable value or an unroutable record (`"decode"`), a failed connection or TLS handshake (`"connect"`), a missing or incomplete response (`"send"`), a complete response (`"response"`) or an inconclusive verification (`"verify"`)."#,
    );

    const SENT: Key<bool> = key(
        "sent",
        &SWITCH,
        r#"Matches on whether a side effect is possible. It is false at the stages `"decode"` and `"connect"`."#,
    );

    const HEADER: Key = key(
        "header",
        &Shape::Map(&Shape::Text),
        "Matches a response that has all these headers. Names are case-insensitive, and values must match exactly.",
    );

    const CLASS: Key<Class> = required(
        "class",
        &CLASSES,
        r#"The class that matching failures get. The stage `"decode"` allows only permanent and poison."#,
    );

    const REASON: Key<ReasonName> = key(
        "reason",
        &Parsed(Shape::Text, reason),
        "The reason that matching failures get: 1 to 64 characters from `a-z`, `0-9` and `-`, and not one of [redrive's reasons](#reasons). Default: the built-in reason.",
    );

    const TIERS: Key = key(
        "tiers",
        &Shape::List(&Shape::Duration),
        "The retry schedule for these failures: an increasing subset of `retry.tiers`, or `[]` for none. `last-tier-repeats` applies to its last tier. Default: all tiers.",
    );
);
