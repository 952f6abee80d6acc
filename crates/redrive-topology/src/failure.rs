//! Parses `[[pipeline.NAME.failure]]`: the rules that assign a class, a reason and tiers to
//! failures.

use std::ops::RangeInclusive;

use crate::code::Code;
use crate::handler;
use crate::handler::http::{STATUSES, check_token};
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::retry::{self, Retry};
use crate::section::{Field, Section};
use crate::setting::{Numbers, Setting, number};
use crate::shape::{Shape, TableKeys, key, required};
use crate::value::or;
use redrive_core::failure::rule::{Condition, Rule, Stage};
use redrive_core::record::class::Class;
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
    pub(crate) fn read(parser: &Parser<'_>, pipeline: &Section<'_>, retry: &Retry) -> Self {
        let items = or(pipeline.field("failure"), Vec::new(), |field| {
            field.items(parser)
        });
        let placed = |item: Field<'_>| {
            Some(PlacedRule {
                rule: rule(parser, &item, pipeline, retry).ok()?,
                at: item.at,
            })
        };
        Self {
            list: items.into_iter().filter_map(placed).collect(),
            inherited: pipeline.own_field("failure").is_none(),
        }
    }
}

fn rule(
    parser: &Parser<'_>,
    item: &Field<'_>,
    pipeline: &Section<'_>,
    retry: &Retry,
) -> ParseResult<Rule> {
    let section = item.section(parser, FAILURE)?;
    let when = condition(parser, &section);
    let class = section
        .required(parser, "class", "class = \"transient\"")
        .and_then(|field| {
            let class = field.word(parser, &CLASSES)?;
            let decodes = when
                .as_ref()
                .is_ok_and(|when| when.stage == Some(Stage::Decode));
            if decodes && !matches!(class, Class::Permanent | Class::Poison) {
                let message = format!(
                    "a value that cannot be decoded is not `{class}`: its bytes never change"
                );
                let hint = "write `permanent` or `poison`";
                return Err(parser.report_with_hint(Code::DecodeIsFinal, &field.at, message, hint));
            }
            Ok(class)
        });
    let reason = or(section.field("reason"), None, |field| {
        handler::reason(parser, &field).map(Some)
    });
    let tiers = or(section.field("tiers"), None, |field| {
        tiers(parser, &field, pipeline, retry).map(Some)
    });
    Ok(Rule {
        when: when?,
        class: class?,
        reason,
        tiers,
        line: Some(parser.line(&item.at)),
    })
}

pub(crate) fn condition(parser: &Parser<'_>, section: &Section<'_>) -> ParseResult<Condition> {
    let listed = |name| {
        section
            .field(name)
            .map(|field| (field.one_or_more(parser), field))
    };
    let status = each(parser, listed("status"), |item| status(parser, item));
    let code = each(parser, listed("code"), |item| {
        match item.value.as_integer() {
            Some(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map(|number| number.to_string())
                .map_err(|_| item.wrong_type(parser, "a string or a 64-bit integer")),
            None => match item.value.as_bool() {
                Some(flag) => Ok(flag.to_string()),
                None => item.operand(parser),
            },
        }
    });
    let named = section.open_section(parser, "header");
    let headers = named.valid_table.and_then(|()| {
        each(
            parser,
            section.field("header").map(|field| (named.fields(), field)),
            |field| {
                check_token(parser, &field.key_at, field.name)?;
                // HTTP strips whitespace around a header value (RFC 9110, section 5.5).
                Ok((
                    field.name.to_ascii_lowercase(),
                    field.operand(parser)?.trim().to_owned(),
                ))
            },
        )
    });
    let stages = Stage::ALL.map(|stage| (stage.as_str(), stage));
    let stage = section
        .field("stage")
        .map(|field| field.word(parser, &stages))
        .transpose();
    let sent = section
        .field("sent")
        .map(|field| field.switch(parser, false, true))
        .transpose();
    let when = Condition {
        status: status?,
        code: code?,
        stage: stage?,
        sent: sent?,
        headers: headers?,
    };
    if when == Condition::default() {
        let message = format!("`{}` has no condition", section.path);
        let hint = "add `status`, `code`, `stage`, `sent` or `header`";
        return Err(parser.report_with_hint(
            Code::RuleWithoutCondition,
            &section.key_at,
            message,
            hint,
        ));
    }
    Ok(when)
}

/// Parses every item of one condition key. An empty list is an error, because it would match
/// everything, like an omitted key.
fn each<'a, T>(
    parser: &Parser<'_>,
    part: Option<(Vec<Field<'a>>, Field<'a>)>,
    read: impl Fn(&Field<'a>) -> ParseResult<T>,
) -> ParseResult<Vec<T>> {
    let Some((items, field)) = part else {
        return Ok(Vec::new());
    };
    if items.is_empty() {
        let message = format!("`{}` is empty", field.path);
        let hint = "list at least one value, or remove the key to match any";
        return Err(parser.report_with_hint(Code::RuleNeverMatches, &field.at, message, hint));
    }
    let all: Vec<ParseResult<T>> = items.iter().map(read).collect();
    all.into_iter().collect()
}

fn status(parser: &Parser<'_>, item: &Field<'_>) -> ParseResult<RangeInclusive<u16>> {
    let classes = [("2xx", 200), ("3xx", 300), ("4xx", 400), ("5xx", 500)];
    let Some((_, first)) = classes.into_iter().find(|(word, _)| item.is_word(word)) else {
        let word = match item.value.as_str() {
            Some(word) if !item.may_be_number() => word,
            Some(_) | None => return STATUS.parse(parser, item).map(|status| status..=status),
        };
        let message = format!("`{}` does not accept `{word}`", item.path);
        let hint = "a number, or one of `2xx`, `3xx`, `4xx`, `5xx`";
        return Err(parser.report_with_hint(Code::UnknownWord, &item.at, message, hint));
    };
    Ok(first..=first + 99)
}

fn tiers(
    parser: &Parser<'_>,
    field: &Field<'_>,
    pipeline: &Section<'_>,
    retry: &Retry,
) -> ParseResult<Vec<TierIndex>> {
    let own = retry::tiers(parser, field)?;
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
                parser.report_with_hint(Code::NoSuchTier, at, message, hint)
            })
    });
    found.collect::<Vec<_>>().into_iter().collect()
}

pub(crate) const STATUS: Setting<Numbers> = number(
    "status",
    STATUSES,
    "Matches a response with one of these statuses: {min} to {max}.",
)
.with_shape(Shape::OneOrMore(&Shape::AnyOf(&[
    Shape::Integer,
    Shape::Words(&["2xx", "3xx", "4xx", "5xx"]),
])));

/// The values that a condition's `code` takes.
pub(crate) const CODES: Shape = Shape::OneOrMore(&Shape::AnyOf(&[
    Shape::Text,
    Shape::Literal("integer"),
    Shape::Literal("boolean"),
]));

pub(crate) const FAILURE: TableKeys = TableKeys {
    id: "failure",
    keys: &[
        STATUS.key(),
        key(
            "code",
            CODES,
            r#"Matches a response with one of these values at `handler.http.code`; `51` equals `"51"` and `51.0`, and `false` equals `"false"`. For a Rust or passthrough handler, the reason that it returns."#,
        ),
        key(
            "stage",
            Shape::Words(&["decode", "connect", "send", "response", "verify"]),
            r#"Matches an undecodable value or an unroutable record (`"decode"`), a failed connection or TLS handshake (`"connect"`), a missing or incomplete response (`"send"`), a complete response (`"response"`) or an inconclusive verification (`"verify"`)."#,
        ),
        key(
            "sent",
            Shape::Boolean,
            r#"Matches on whether a side effect is possible. It is false at the stages `"decode"` and `"connect"`."#,
        ),
        key(
            "header",
            Shape::Map(&Shape::Text),
            "Matches a response that has all these headers. Names are case-insensitive, and values must match exactly.",
        ),
        required(
            "class",
            Shape::Words(&CLASSES),
            r#"The class that matching failures get. The stage `"decode"` allows only permanent and poison."#,
        ),
        key(
            "reason",
            Shape::Text,
            "The reason that matching failures get: 1 to 64 characters from `a-z`, `0-9` and `-`, and not one of [redrive's reasons](#reasons). Default: the built-in reason.",
        ),
        key(
            "tiers",
            Shape::List(&Shape::Duration),
            "The retry schedule for these failures: an increasing subset of `retry.tiers`, or `[]` for none. `last-tier-repeats` applies to its last tier. Default: all tiers.",
        ),
    ],
};

pub(crate) const CLASSES: [(&str, Class); Class::ALL.len()] = [
    (Class::Permanent.as_str(), Class::Permanent),
    (Class::Transient.as_str(), Class::Transient),
    (Class::Throttled.as_str(), Class::Throttled),
    (Class::Unknown.as_str(), Class::Unknown),
    (Class::Poison.as_str(), Class::Poison),
];
