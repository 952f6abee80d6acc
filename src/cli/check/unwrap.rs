//! The warnings of `redrive check` about `unwrap`. Most of these mistakes cause no error at run time.

use crate::cli::check::handler::conditions;
use redrive_core::config::policy::{OrderMode, Source};
use redrive_core::record::HeaderName;
use redrive_core::record::cdc::{self, SOURCE_FIELD};
use redrive_core::record::filter::{RecordPart, parts};
use redrive_core::record::pointer::Pointer;
use redrive_topology::model::{Format, Pipeline, Placeholder, Route, Unwrap};

pub(super) fn warnings(pipeline: &Pipeline) -> Vec<String> {
    let Some(unwrap) = pipeline.payload.unwrap else {
        return Vec::new();
    };
    let routes = pipeline.handler.routes();
    let parts = conditions(pipeline)
        .flat_map(parts)
        .chain(placeholders(routes));
    let mut warnings: Vec<_> = parts.filter_map(|part| of_part(part, unwrap)).collect();
    if unwrap == Unwrap::Debezium {
        let all = of_order(pipeline).into_iter().chain(of_requests(pipeline));
        let found = all.filter(|(applies, _)| *applies);
        warnings.extend(found.map(|(_, text)| text.to_owned()));
    }
    warnings.sort();
    warnings.dedup();
    warnings
}

fn of_order(pipeline: &Pipeline) -> [(bool, &'static str); 3] {
    let order = &pipeline.policy.order;
    let identity = &pipeline.policy.identity;
    let is_column = |source: &Source| matches!(source, Source::Value(pointer) if names(pointer).first() != Some(&SOURCE_FIELD));
    [
        (
            !order.is_strict()
                && !matches!(order.mode, OrderMode::Key)
                && (!order.parks() || !matches!(order.mode, OrderMode::Latest(_))),
            "Debezium leaves unchanged large columns out of an update, so an update that is applied \
             before a failed record can lose them; set \
             `order = { guard = \"latest\", version = \"offset\", while-retrying = \"park\" }`",
        ),
        (
            !order.versions().is_empty() && order.versions().iter().all(is_column),
            "the version is read from the row, so every delete event becomes a dead letter \
             `no-version`; set `order.version = \"offset\"`",
        ),
        (
            identity.operation_id.as_ref().is_some_and(is_column),
            "the operation id is read from the row, so every delete becomes a dead letter \
             `no-operation-id`; remove `identity.operation-id`",
        ),
    ]
}

fn of_requests(pipeline: &Pipeline) -> [(bool, &'static str); 2] {
    let routes = pipeline.handler.routes();
    let reads = |route: &Route, names: &[HeaderName]| {
        let mut parts = route.when.iter().flat_map(parts);
        parts.any(|part| matches!(part, RecordPart::Header(name) if names.contains(name)))
    };
    let patches = || routes.iter().filter(|route| route.method == "PATCH");
    let partial = [cdc::PARTIAL, cdc::UNAVAILABLE];
    [
        (
            pipeline.payload.decode_key != Format::Bytes
                && placeholders(routes).any(|part| *part == RecordPart::Key),
            "`{key}` is a JSON object, such as `{\"id\":7}`; name its column, as in `{key:/id}`",
        ),
        (
            patches().any(|route| route.success_statuses.contains(&404) && !reads(route, &partial)),
            "a PATCH that accepts 404 loses a row whose insert has failed; restrict it with \
             `when.exact.header.cdc-partial = \"true\"`, and send other updates as PUT",
        ),
    ]
}

fn of_part(part: &RecordPart, unwrap: Unwrap) -> Option<String> {
    match part {
        RecordPart::Header(name) => {
            let text = name.as_str().to_ascii_lowercase();
            let is_set = unwrap == Unwrap::Debezium && cdc::HEADERS.contains(name);
            (!is_set && (text.starts_with("cdc-") || text.starts_with("cdc_"))).then(|| {
                format!(
                    "`unwrap = \"{}\"` sets no header `{}`; \"debezium\" sets `{}`",
                    unwrap.as_str(),
                    name.as_str().escape_debug(),
                    cdc::HEADERS.each_ref().map(HeaderName::as_str).join("`, `")
                )
            })
        }
        RecordPart::Field(pointer) | RecordPart::KeyField(pointer) => {
            let is_in_envelope = matches!(
                *names(pointer),
                [
                    "payload" | "before" | "after" | "source" | SOURCE_FIELD,
                    _,
                    ..
                ]
            );
            (is_in_envelope && unwrap == Unwrap::Debezium).then(|| {
                format!(
                    "`{}` is in the envelope, but URLs and filters see only the row and the key; name a \
                     column or a `cdc-*` header",
                    pointer.as_str().escape_debug()
                )
            })
        }
        RecordPart::Key => None,
    }
}

fn names(pointer: &Pointer) -> Vec<&str> {
    pointer.steps().iter().map(|step| &*step.name).collect()
}

fn placeholders(routes: &[Route]) -> impl Iterator<Item = &RecordPart> {
    let all = routes.iter().flat_map(|route| &route.placeholders);
    all.filter_map(|placeholder| match placeholder {
        Placeholder::Part(part) => Some(part),
        Placeholder::EventId | Placeholder::OperationId => None,
    })
}
