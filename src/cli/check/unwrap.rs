//! The warnings of `redrive check` about `unwrap = "debezium"`.

use redrive_core::cdc::SOURCE_FIELD;
use redrive_core::filter::{Filter, RecordPart};
use redrive_core::pointer::Pointer;
use redrive_core::policy::{Guard, Source};
use redrive_topology::config::PipelineConfig;
use redrive_topology::model::Unwrap;

pub(super) fn warnings(config: &PipelineConfig) -> Vec<String> {
    let (order, mut warnings) = (&config.pipeline.policy.order, Vec::new());
    if config.unwrap != Some(Unwrap::Debezium) {
        return warnings;
    }
    if order.parks().is_none() || !matches!(order.guard, Guard::Latest(_)) {
        warnings.push(
            "Debezium leaves unchanged large columns out of an update, so an update that overtakes \
             a failed record can lose them; set \
             `order = { guard = \"latest\", version = \"offset\", while-retrying = \"park\" }`"
                .to_owned(),
        );
    }
    let is_column = |source: &Source| matches!(source, Source::Value(pointer) if names(pointer).first() != Some(&SOURCE_FIELD));
    if !order.versions().is_empty() && order.versions().iter().all(is_column) {
        warnings.push(
            "the version is read from the row, so every delete event becomes a dead letter \
             `no-version`; set `order.version = \"offset\"`"
                .to_owned(),
        );
    }
    let identity = &config.pipeline.policy.identity;
    if identity.operation_id.as_ref().is_some_and(is_column) {
        warnings.push(
            "the operation id is read from the row, so every delete becomes a dead letter \
             `no-operation-id`; remove `identity.operation-id`"
                .to_owned(),
        );
    }
    // Unlike a missing id or version, a condition that never holds causes no error.
    let routes = config.http.routes.iter().filter_map(|it| it.when.as_ref());
    for pointer in config.filter.iter().chain(routes).flat_map(pointers) {
        if let [
            "payload" | "before" | "after" | "source" | SOURCE_FIELD,
            _,
            ..,
        ] = *names(pointer)
        {
            warnings.push(format!(
                "a condition reads `{}`, but conditions see only the row; name a column or a `cdc-*` header",
                pointer.as_str().escape_debug()
            ));
        }
    }
    warnings
}

fn names(pointer: &Pointer) -> Vec<&str> {
    pointer.steps().iter().map(|step| &*step.name).collect()
}

fn pointers(filter: &Filter) -> Vec<&Pointer> {
    match filter {
        Filter::Compare(RecordPart::Field(pointer), ..) => vec![pointer],
        Filter::Compare(..) | Filter::Tombstone(_) => Vec::new(),
        Filter::All(inner) | Filter::Any(inner) => inner.iter().flat_map(pointers).collect(),
        Filter::Not(inner) => pointers(inner),
    }
}
