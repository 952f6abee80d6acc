//! Parses `[pipeline.NAME.handler.http.accepted]`, and checks that the pipeline can have jobs.

use crate::address;
use crate::code::Code;
use crate::failure::{self, CODES, condition};
use crate::field_source::POINTER;
use crate::handler::batch::BATCH;
use crate::handler::verify::placeholder_problem;
use crate::key::{Key, Setting, key, table};
use crate::kind::{Numbers, OneOrMore, Parsed, SWITCH};
use crate::model::{Accepted, HttpHandler, JobName, JobRule, Poll, PollUrl, Text};
use crate::parser::ParseResult;
use crate::request_header::check_token;
use crate::retry::Retry;
use crate::section::{Field, Section};
use crate::shape::{OFF, Shape, TableKeys};
use crate::suggest::nearest;
use redrive_core::config::jobs::JobLimits;
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{OrderMode, OrderPolicy, Policy};
use redrive_core::record::pointer::Pointer;
use redrive_core::text::url::origin;

/// Returns `None` if jobs are not polled. Otherwise also sets the limit.
pub(crate) fn read(
    http: &Section<'_>,
    handler: &HttpHandler,
    retry: &Retry,
    policy: &mut Policy,
) -> Option<Accepted> {
    let field = ACCEPTED.unless_off(http)?;
    if field.value.as_bool().is_some() {
        let message = format!("`{}` takes a table, found a boolean", field.path);
        let hint = "write a table with `succeeded` to poll the `Location` of a 202, or `accepted = \"off\"`";
        field.report(Code::WrongType, message, hint);
        return None;
    }
    let section = ACCEPTED.section(&http.without_inherited_off(ACCEPTED.name()));
    let waits = "an open job waits in the first tier for its next poll";
    retry.need_tier(http.parser, Code::NeedsTiers, ACCEPTED.name(), waits);

    let is_in_partition_order = policy.commit_order == CommitOrder::Partition;
    let batches = BATCH.unless_off(http).map(|_| {
        let hint = "a 202 opens the job of one record: write `batch = \"off\"`";
        ("`batch`", hint)
    });
    let commit_order = is_in_partition_order.then_some((
        "`workers.commit-order = \"partition\"`",
        "records that wait because of `max-open` would hold up the open jobs: set it to `\"key\"`, or remove it",
    ));
    for (setting, hint) in [batches, commit_order, guard_conflict(&policy.order)]
        .into_iter()
        .flatten()
    {
        let message = format!("`{}` cannot be combined with {setting}", section.path);
        section.report_key(Code::AcceptedConflict, message, hint);
    }
    policy.jobs = Some(JobLimits {
        max_open: MAX_OPEN.read(&section),
    });

    let accepted = Accepted {
        poll: POLL.read_with(&section, |field| poll(field, handler)),
        origins: ORIGINS.read(&section),
        code: CODE.read(&section).or(handler.code.clone()),
        running: RUNNING.read(&section),
        failed: FAILED.read(&section),
        succeeded: succeeded(&section),
    };
    let needs_code = accepted
        .rules()
        .any(|rule| rule.reads_body() && rule.json.is_none());
    if needs_code && accepted.code.is_none() && CODE.field(&section).is_none() {
        let message = format!(
            "`{}` has a rule with `code` or `exists`, but no pointer to its field",
            section.path
        );
        let hint = "add a JSON pointer like `code = \"/status\"` to `accepted`";
        section.report_key(Code::NeedsCode, message, hint);
    }
    Some(accepted)
}

/// Some services respond to a poll with 200 only once the job has succeeded, and others always do.
fn succeeded(section: &Section<'_>) -> Vec<JobRule> {
    let field = SUCCEEDED.field(section);
    if section.valid_table.is_ok() && field.is_none_or(|field| field.one_or_more().is_empty()) {
        let message = format!(
            "`{}` needs `succeeded`, because a 200 can also report a job that still runs or has failed",
            section.path
        );
        let hint = r#"if the body has the state, write for example `code = "/status"` and `succeeded.code = "done"`; if only a successful job returns 200, write `succeeded.status = 200`"#;
        section.report_key(Code::MissingKey, message, hint);
    }
    SUCCEEDED.read(section).unwrap_or_default()
}

fn guard_conflict(order: &OrderPolicy) -> Option<(&'static str, &'static str)> {
    match order.mode {
        OrderMode::None | OrderMode::Key | OrderMode::Strict => None,
        OrderMode::Latest(_) => (!order.parks()).then_some((
            "a guard without `park`",
            "a newer version could end before the open job of an older one: add `while-retrying = \"park\"` to the `order` table",
        )),
        OrderMode::Contiguous(_) => Some((
            "`guard = \"contiguous\"`",
            "an open job must hold the later records of its key: write `order = \"key\"` or `order = \"strict\"`",
        )),
    }
}

fn poll(field: &Field<'_>, handler: &HttpHandler) -> ParseResult<Poll> {
    if field.value.is_table() {
        return named_job(field, handler);
    }
    let resolved = field.resolved()?;
    if resolved.text.trim().eq_ignore_ascii_case("location") {
        return Ok(Poll::default());
    }
    let path = own_path(field, handler, placeholder_problem)?;
    Ok(Poll::ByOperation(path))
}

fn named_job(field: &Field<'_>, handler: &HttpHandler) -> ParseResult<Poll> {
    let section = field.section(NAMED_JOB_TABLE)?;
    let name = match (JOB_HEADER.field(&section), JOB_JSON.field(&section)) {
        (Some(header), None) => {
            let name = header.string()?;
            check_token(field.parser, &header.at, &name)?;
            JobName::Header(name)
        }
        (None, Some(json)) => JobName::Json(JOB_JSON.parse(&json)?),
        (Some(_), Some(_)) | (None, None) => {
            let message = format!("`{}` takes either `header` or `json`", field.path);
            let hint = r#"write `{ header = "Operation-Location" }` or `{ json = "/id", url = "/jobs/{id}" }`"#;
            return Err(field.report(Code::MissingKey, message, hint));
        }
    };
    let url = match JOB_URL.field(&section) {
        None => PollUrl::Same,
        Some(url) if url.is_word(Poll::PATH) => PollUrl::OwnServer,
        Some(url) => PollUrl::WithId(own_path(&url, handler, id_problem)?),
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
    field: &Field<'_>,
    handler: &HttpHandler,
    placeholder_problem: fn(&str) -> Option<&'static str>,
) -> ParseResult<Text> {
    let mut resolved = field.resolved()?;
    let own = origin(&handler.url.plain);
    let is_path = resolved.text.starts_with('/');
    if is_path {
        resolved.text.insert_str(0, own);
    } else if nearest(&resolved.text.to_ascii_lowercase(), ["location"]).is_some() {
        let message = format!("`{}` is neither a path nor a URL", field.path);
        let hint = "did you mean `\"location\"`?";
        return Err(field.report(Code::BadUrl, message, hint));
    }
    let Text { plain: url, shown } = address::url(&resolved)?;
    let routes = handler.routes.iter().map(|route| origin(&route.url.plain));
    let mut servers = routes.chain([own]);
    let is_foreign = !is_path && servers.any(|server| !server.eq_ignore_ascii_case(origin(&url)));
    let foreign = is_foreign
        .then_some("is not on the server that gets the record, and a poll goes nowhere else");
    if let Some(wrong) = foreign.or(placeholder_problem(&url)) {
        let message = format!("`{}` {wrong}", field.path);
        let hint = r#"`poll` takes `"location"`, a path like `"/jobs?id={operation-id}"`, or a table like `{ json = "/id", url = "/jobs/{id}" }`"#;
        return Err(field.report(Code::BadUrl, message, hint));
    }
    let plain = url.replacen(origin(&url), "", 1);
    Ok(Text { plain, shown })
}

fn other_origin(item: &Field<'_>) -> ParseResult<String> {
    let url = address::url(&item.resolved()?)?.plain;
    if url.trim_end_matches('/') != origin(&url) || url.contains(['@', '*']) {
        let message = format!("`{}` is not an origin", item.path);
        let hint =
            r#"write only the scheme, the host and the port, as in `"https://files.example.com"`"#;
        return Err(item.report(Code::BadUrl, message, hint));
    }
    Ok(origin(&url).to_owned())
}

/// The valid rules of a list. They are still checked together if another is invalid.
const RULES: Parsed<Vec<JobRule>> =
    Parsed(Shape::OneOrMore(&Shape::Table(&POLL_RULE_TABLE)), |field| {
        Ok(field.one_or_more().iter().flat_map(rule).collect())
    });

fn rule(item: &Field<'_>) -> ParseResult<JobRule> {
    let section = item.section(POLL_RULE_TABLE)?;
    let json = RULE_JSON.try_read(&section);
    let exists = EXISTS.try_read(&section);
    let when = STATUS.field(&section).or(RULE_CODE.field(&section));
    let when = when.map(|_| condition(&section)).transpose()?;
    let rule = JobRule {
        when: when.unwrap_or_default(),
        json: json?,
        exists: exists?,
    };
    if !rule.reads_body() && (rule.when.status.is_empty() || rule.json.is_some()) {
        let message = format!("`{}` does not say which responses it matches", item.path);
        let hint = match rule.json {
            Some(_) => "add `code` or `exists`",
            None => "add `status`, `code` or `exists`",
        };
        return Err(item.report(Code::RuleWithoutCondition, message, hint));
    }
    Ok(rule)
}

pub(super) const ACCEPTED: Key = key(
    "accepted",
    &Shape::AnyOf(&[Shape::Table(&ACCEPTED_TABLE), OFF]),
    "Treats a 202 as a [job that finishes later](jobs.md), and polls it. With `\"off\"`, every 202 is a success. Default: a record waits if its response names a job.",
);

table!(
    const ACCEPTED_TABLE: TableKeys = TableKeys::new("accepted");

    const POLL: Setting = key(
        "poll",
        &Shape::AnyOf(&[Shape::Text, Shape::Table(&NAMED_JOB_TABLE)]),
        r#"Where a job is polled: `"location"` for the `Location` header of the response that opens it, a table for another part of that response, or a path or URL on the handler's server with `{operation-id}`. Default: {default}."#,
    )
    .with_default("location");

    const ORIGINS: Setting<Vec<String>> = key(
        "origins",
        &OneOrMore(Parsed(Shape::Text, other_origin)),
        "Further origins to which a job's location or a redirect may lead. They get no credentials and no headers. Default: {default}.",
    )
    .with_default("[]");

    const MAX_OPEN: Setting<u32> = key(
        "max-open",
        &Numbers(1..=1_000_000),
        "The most open jobs of the pipeline, including requests in flight: {min} to {max}. It is divided among the partitions, and must be at least their number. Default: {default}.",
    )
    .with_default("100");

    const CODE: Key<Pointer> = key(
        "code",
        &POINTER,
        "A JSON pointer to the job's state in the body of a response. Default: `handler.http.code`.",
    );

    const RUNNING: Setting<Vec<JobRule>> = key(
        "running",
        &RULES,
        "Further responses that mean that the job is still running. They take precedence over `succeeded`. Default: {default}.",
    )
    .with_default("[]");

    const FAILED: Setting<Vec<JobRule>> = key(
        "failed",
        &RULES,
        "Further responses that mean that the job has failed. They take precedence over `running`. Default: {default}.",
    )
    .with_default("[]");

    const SUCCEEDED: Key<Vec<JobRule>> = key(
        "succeeded",
        &RULES,
        "The only responses that mean that the job has succeeded. A redirect among them leads to the result. Required.",
    );
);

table!(
    const POLL_RULE_TABLE: TableKeys = TableKeys::new("poll-rule");

    const STATUS: Key<u16> = failure::STATUS;

    const RULE_CODE: Key<Vec<String>> = key(
        failure::CODE.name(),
        &CODES,
        "Matches a response with one of these values in the field, in any letter case. Without `status`, it must be a 2xx response or, for `failed`, an [error that is about the job](jobs.md#the-state-of-a-job).",
    );

    const EXISTS: Key<bool> = key(
        "exists",
        &SWITCH,
        "Matches a JSON response that has the field, or that lacks it. A null counts as missing.",
    );

    const RULE_JSON: Key<Pointer> = key(
        "json",
        &POINTER,
        "A JSON pointer to the field of `code` and `exists`. Default: `accepted.code`.",
    );
);

table!(
    const NAMED_JOB_TABLE: TableKeys = TableKeys::new("named-job");

    const JOB_HEADER: Key = key(
        "header",
        &Shape::Text,
        "The response header that names the job.",
    );

    const JOB_JSON: Key<Pointer> = key(
        "json",
        &POINTER,
        "A JSON pointer to the name of the job in the response's body.",
    );

    const JOB_URL: Key = key(
        "url",
        &Shape::Text,
        r#"A path or URL on the handler's server, in which `{id}` stands for that name. Or `"{path}"`, if the name is a URL whose path and query are polled on the handler's server. Default: the name is the URL."#,
    );
);
