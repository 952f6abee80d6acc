//! Parses `[pipeline.NAME.handler.http.accepted]`, and checks that the pipeline can have jobs.

use crate::address;
use crate::code::Code;
use crate::failure::{CODES, STATUS, condition};
use crate::field_source::any_pointer;
use crate::handler::http::check_token;
use crate::handler::routes::origin;
use crate::handler::verify::placeholder_problem;
use crate::model::{Accepted, HttpHandler, JobName, JobRule, Poll, PollUrl};
use crate::parser::{ParseResult, Parser};
use crate::retry::Retry;
use crate::section::{Field, Section};
use crate::setting::{NumberKey, number};
use crate::shape::{Key, OFF, Shape, TableKeys, key};
use crate::suggest::nearest;
use crate::value::or;
use redrive_core::config::jobs::JobLimits;
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{Guard, OrderPolicy, Policy};
use redrive_core::record::pointer::Pointer;

/// Returns `None` if a 202 is a success. Otherwise also sets the limit.
pub(crate) fn read(
    parser: &Parser<'_>,
    http: &Section<'_>,
    handler: &HttpHandler,
    retry: &Retry,
    policy: &mut Policy,
) -> Option<Accepted> {
    let field = http.unless_off("accepted")?;
    if field.value.as_bool().is_some() {
        let message = format!("`{}` takes a table, found a boolean", field.path);
        let hint = "write `accepted = {}` to poll the `Location` of a 202, or `accepted = \"off\"`";
        parser.report_with_hint(Code::WrongType, &field.at, message, hint);
        return None;
    }
    let section = http.section_unless_off(parser, "accepted", ACCEPTED)?;
    let waits = "an open job waits in the first tier for its next poll";
    retry.need_tier(parser, Code::NeedsTiers, "accepted", waits);

    let is_in_partition_order = policy.commit_order == CommitOrder::Partition;
    let batches = http.unless_off("batch").map(|_| {
        let hint = "a 202 opens the job of one record: write `batch = \"off\"`";
        ("`batch`", hint)
    });
    let commit_order = is_in_partition_order.then_some((
        "`workers.commit-order = \"partition\"`",
        "records that wait for a slot would hold up the jobs that free one: set it to `\"key\"`, or remove it",
    ));
    for (setting, hint) in [batches, commit_order, guard_conflict(&policy.order)]
        .into_iter()
        .flatten()
    {
        let message = format!("`{}` cannot be combined with {setting}", section.path);
        parser.report_with_hint(Code::AcceptedConflict, &section.key_at, message, hint);
    }
    policy.jobs = Some(JobLimits {
        max_open: MAX_OPEN.read(parser, &section),
    });

    let accepted = Accepted {
        poll: or(section.field("poll"), Poll::default(), |field| {
            poll(parser, &field, handler)
        }),
        origins: origins(parser, &section),
        code: or(section.field("code"), handler.code.clone(), |field| {
            pointer(parser, &field).map(Some)
        }),
        running: rules(parser, &section, "running"),
        failed: rules(parser, &section, "failed"),
        succeeded: rules(parser, &section, "succeeded"),
    };
    let needs_code = accepted
        .rules()
        .any(|rule| rule.reads_body() && rule.json.is_none());
    if needs_code && accepted.code.is_none() && section.field("code").is_none() {
        let message = format!(
            "`{}` has a rule with `code` or `exists`, but no pointer to its field",
            section.path
        );
        let hint = "add a JSON pointer like `code = \"/status\"` to `accepted`";
        parser.report_with_hint(Code::NeedsCode, &section.key_at, message, hint);
    }
    Some(accepted)
}

fn guard_conflict(order: &OrderPolicy) -> Option<(&'static str, &'static str)> {
    match order.guard {
        Guard::None => None,
        Guard::Latest(_) => order.parks().is_none().then_some((
            "a guard without `park`",
            "a newer version could end before the open job of an older one: add `order.while-retrying = \"park\"`",
        )),
        Guard::Contiguous(_) => Some((
            "`guard = \"contiguous\"`",
            "an open job must park its key: use `guard = \"strict\"`, or `\"latest\"` with `while-retrying = \"park\"`",
        )),
    }
}

fn poll(parser: &Parser<'_>, field: &Field<'_>, handler: &HttpHandler) -> ParseResult<Poll> {
    if field.value.is_table() {
        return named_job(parser, field, handler);
    }
    let resolved = field.resolved(parser)?;
    if resolved.text.trim().eq_ignore_ascii_case("location") {
        return Ok(Poll::default());
    }
    let path = own_path(parser, field, handler, placeholder_problem)?;
    Ok(Poll::ByOperation(path))
}

fn named_job(parser: &Parser<'_>, field: &Field<'_>, handler: &HttpHandler) -> ParseResult<Poll> {
    let section = field.section(parser, NAMED_JOB)?;
    let name = match (section.field("header"), section.field("json")) {
        (Some(header), None) => {
            let name = header.string(parser)?;
            check_token(parser, &header.at, &name)?;
            JobName::Header(name)
        }
        (None, Some(json)) => JobName::Json(pointer(parser, &json)?),
        (Some(_), Some(_)) | (None, None) => {
            let message = format!("`{}` takes either `header` or `json`", field.path);
            let hint = r#"write `{ header = "Operation-Location" }` or `{ json = "/id", url = "/jobs/{id}" }`"#;
            return Err(parser.report_with_hint(Code::MissingKey, &field.at, message, hint));
        }
    };
    let url = match section.field("url") {
        None => PollUrl::Same,
        Some(url) if url.is_word(Poll::PATH) => PollUrl::OwnServer,
        Some(url) => PollUrl::WithId(own_path(parser, &url, handler, id_problem)?),
    };
    Ok(Poll::Named(name, url))
}

fn id_problem(url: &str) -> Option<&'static str> {
    match url.split_once(Poll::ID) {
        None => Some("has no `{id}`: every job would get the same response"),
        Some((before, after)) => [before, after]
            .iter()
            .any(|part| part.contains(['{', '}']))
            .then_some("has braces other than one `{id}`"),
    }
}

/// Returns the path and the query of a URL on the handler's server.
fn own_path(
    parser: &Parser<'_>,
    field: &Field<'_>,
    handler: &HttpHandler,
    placeholder_problem: fn(&str) -> Option<&'static str>,
) -> ParseResult<String> {
    let mut resolved = field.resolved(parser)?;
    let own = origin(&handler.url);
    let is_path = resolved.text.starts_with('/');
    if is_path {
        resolved.text.insert_str(0, own);
    } else if nearest(&resolved.text.to_ascii_lowercase(), ["location"]).is_some() {
        let message = format!("`{}` is neither a path nor a URL", field.path);
        let hint = "did you mean `\"location\"`?";
        return Err(parser.report_with_hint(Code::BadUrl, &field.at, message, hint));
    }
    let url = address::url(parser, &resolved)?;
    let routes = handler.routes.iter().map(|route| origin(&route.url));
    let mut servers = routes.chain([own]);
    let is_foreign = !is_path && servers.any(|server| !server.eq_ignore_ascii_case(origin(&url)));
    let foreign = is_foreign
        .then_some("is not on the server that gets the record, and a poll goes nowhere else");
    if let Some(wrong) = foreign.or(placeholder_problem(&url)) {
        let message = format!("`{}` {wrong}", field.path);
        let hint = r#"`poll` takes `"location"`, a path like `"/jobs?id={operation-id}"`, or a table like `{ json = "/id", url = "/jobs/{id}" }`"#;
        return Err(parser.report_with_hint(Code::BadUrl, &field.at, message, hint));
    }
    Ok(url.replacen(origin(&url), "", 1))
}

fn origins(parser: &Parser<'_>, section: &Section<'_>) -> Vec<String> {
    let read = |item: Field<'_>| {
        let url = address::url(parser, &item.resolved(parser)?)?;
        if url.trim_end_matches('/') != origin(&url) || url.contains(['@', '*']) {
            let message = format!("`{}` is not an origin", item.path);
            let hint = r#"write only the scheme, the host and the port, as in `"https://files.example.com"`"#;
            return Err(parser.report_with_hint(Code::BadUrl, &item.at, message, hint));
        }
        Ok(origin(&url).to_owned())
    };
    let field = section.field("origins").into_iter();
    let items = field.flat_map(|field| field.one_or_more(parser));
    items.filter_map(|item| read(item).ok()).collect()
}

fn pointer(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Pointer> {
    any_pointer(parser, field, &field.resolved(parser)?)
}

fn rules(parser: &Parser<'_>, section: &Section<'_>, name: &str) -> Vec<JobRule> {
    let rule = |item: Field<'_>| {
        let rule = item.section(parser, POLL_RULE)?;
        let json = rule.field("json").map(|field| pointer(parser, &field));
        let exists = rule
            .field("exists")
            .map(|field| field.switch(parser, false, true));
        let when = rule.field("status").or(rule.field("code"));
        let when = when.map(|_| condition(parser, &rule)).transpose()?;
        let found = JobRule {
            when: when.unwrap_or_default(),
            json: json.transpose()?,
            exists: exists.transpose()?,
        };
        if !found.reads_body() && (found.when.status.is_empty() || found.json.is_some()) {
            let message = format!("`{}` has no condition", item.path);
            let hint = match found.json {
                Some(_) => "add `code` or `exists`",
                None => "add `status`, `code` or `exists`",
            };
            return Err(parser.report_with_hint(
                Code::RuleWithoutCondition,
                &item.at,
                message,
                hint,
            ));
        }
        Ok(found)
    };
    let items = section
        .field(name)
        .into_iter()
        .flat_map(|field| field.one_or_more(parser));
    items.filter_map(|item| rule(item).ok()).collect()
}

const MAX_OPEN: NumberKey<u32> = number(
    "max-open",
    1..=1_000_000,
    "The most open jobs of the pipeline, including requests in flight: {min} to {max}. It is divided among the partitions, and must be at least their number. Default: {default}.",
)
.with_default(100);

const POLL_RULE: TableKeys = TableKeys {
    id: "poll-rule",
    keys: &[
        STATUS.key(),
        key(
            "code",
            CODES,
            "Matches a response with one of these values in the field. Without `status`, it must be a 2xx response.",
        ),
        key(
            "exists",
            Shape::Boolean,
            "Matches a JSON response that has the field, or that lacks it. A null counts as missing.",
        ),
        key(
            "json",
            Shape::Text,
            "A JSON pointer to the field of `code` and `exists`. Default: `accepted.code`.",
        ),
    ],
};

const NAMED_JOB: TableKeys = TableKeys {
    id: "named-job",
    keys: &[
        key(
            "header",
            Shape::Text,
            "The response header that names the job.",
        ),
        key(
            "json",
            Shape::Text,
            "A JSON pointer to the name of the job in the response's body.",
        ),
        key(
            "url",
            Shape::Text,
            r#"A path or URL on the handler's server, in which `{id}` stands for that name. Or `"{path}"`, if the name is a URL whose path and query are polled on the handler's server. Default: the name is the URL."#,
        ),
    ],
};

const ACCEPTED: TableKeys = TableKeys {
    id: "accepted",
    keys: &[
        key(
            "poll",
            Shape::AnyOf(&[Shape::Text, Shape::Table(&NAMED_JOB)]),
            r#"Where a job is polled: `"location"` for the `Location` header of the response that opens it, a table for another part of that response, or a path or URL on the handler's server with `{operation-id}`. Default: `"location"`."#,
        ),
        key(
            "origins",
            Shape::OneOrMore(&Shape::Text),
            "Further origins to which a job's location or a redirect may lead. They get no credentials and no headers. Default: `[]`.",
        ),
        MAX_OPEN.key(),
        key(
            "code",
            Shape::Text,
            "A JSON pointer to the job's state in the body of a response. Default: `handler.http.code`.",
        ),
        key(
            "running",
            Shape::OneOrMore(&Shape::Table(&POLL_RULE)),
            "Further responses that mean that the job is still running. They take precedence over `succeeded`. Default: `[]`.",
        ),
        key(
            "failed",
            Shape::OneOrMore(&Shape::Table(&POLL_RULE)),
            "Further responses that mean that the job has failed. They take precedence over `running`. Default: `[]`.",
        ),
        key(
            "succeeded",
            Shape::OneOrMore(&Shape::Table(&POLL_RULE)),
            "The only responses that mean that the job has succeeded. A redirect among them leads to the result. Default: 303, and any other 2xx than 202.",
        ),
    ],
};

pub(crate) const ACCEPTED_KEY: Key = key(
    "accepted",
    Shape::AnyOf(&[Shape::Table(&ACCEPTED), OFF]),
    r#"Treats a 202 as a [job that finishes later](jobs.md), and polls it. Default: `"off"`."#,
);
