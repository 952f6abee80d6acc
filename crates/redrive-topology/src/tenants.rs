//! Parses `[pipeline.NAME.tenants]`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::code::Code;
use crate::field_source::{AVRO, HEADER, JSON, one_of};
use crate::filter::Readable;
use crate::key::{Key, Setting, key, required, table};
use crate::kind::{Numbers, OrWord, SWITCH};
use crate::limits::RATE_OR_OFF;
use crate::model::TenantSettings;
use crate::parser::ParseResult;
use crate::section::{Field, Section};
use crate::shape::{OFF, Shape, TableKeys};
use redrive_core::config::limits::Rate;
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::config::tenant::{Tenant, TenantLimit, TenantLimits};
use redrive_core::record::filter::RecordPart;

/// Also sets the limits in `policy`, which must have its order, commit order and mask.
pub(crate) fn read(
    pipeline: &Section<'_>,
    readable: Readable,
    policy: &mut Policy,
) -> Option<TenantSettings> {
    let section = TENANTS.field(pipeline)?.section(TENANTS_TABLE).ok()?;

    let unlimited = TenantLimit {
        rate: RATE.default(),
        concurrency: CONCURRENCY.default(),
        weight: WEIGHT.default(),
    };
    let default = limit(&section, unlimited);
    let mut overrides = BTreeMap::new();
    for field in OVERRIDES.section(&section).fields() {
        if let Ok(table) = field.section(TENANT_OVERRIDE_TABLE) {
            overrides.insert(Tenant::from(field.name), limit(&table, default));
        }
    }
    let is_partitioned = PARTITIONED.read(&section);

    let conflict = if policy.order.key == OrderKey::Partition {
        Some((
            "`order.key = \"partition\"`",
            "order by the record key, or by a field",
        ))
    } else {
        (policy.commit_order == CommitOrder::Partition).then_some((
            "`workers.commit-order = \"partition\"`",
            "set it to `\"key\"`, or remove it",
        ))
    };
    if let Some((setting, hint)) = conflict {
        let message = format!(
            "`{}` cannot isolate tenants: with {setting}, a record waits for all earlier ones",
            section.path
        );
        section.report_key(Code::TenantsNeedKeys, message, hint);
    }

    let exposes_names = EXPOSE_NAMES.read(&section);
    let key = KEY.require(&section, "{ json = \"/customer\" }");
    let key = key.and_then(|field| part(&field, readable)).ok()?;
    let mask = &policy.dead_letters.mask;
    policy.tenants = Some(Arc::new(TenantLimits {
        default,
        overrides,
        is_partitioned,
        // A name that is the record key follows the rule for order keys.
        are_names_masked: mask.hides_part(&key) || key == RecordPart::Key && !mask.is_empty(),
    }));
    Some(TenantSettings { key, exposes_names })
}

fn part(field: &Field<'_>, readable: Readable) -> ParseResult<RecordPart> {
    if field.value.is_str() {
        field.word(&[("record-key", ())])?;
        return readable.key(field.parser, &field.at);
    }
    let chosen = one_of(field, TENANT_KEY_TABLE)?;
    readable.part(&chosen, chosen.name, &chosen.resolved()?)
}

fn limit(section: &Section<'_>, default: TenantLimit) -> TenantLimit {
    TenantLimit {
        rate: RATE.read_or(section, default.rate),
        concurrency: CONCURRENCY.read_or(section, default.concurrency),
        weight: WEIGHT.read_or(section, default.weight),
    }
}

pub(crate) const TENANTS: Key = key(
    "tenants",
    &Shape::Table(&TENANTS_TABLE),
    "Isolates the [tenants](tenants.md) that share the source from each other.",
);

table!(
    const TENANTS_TABLE: TableKeys = TableKeys::new("tenants");

    const KEY: Key = required(
        "key",
        &Shape::AnyOf(&[
            Shape::Words(&["record-key"]),
            Shape::Choice(&TENANT_KEY_TABLE),
        ]),
        "The part of a record that names its tenant. Records without a string or a whole number there share one tenant, whose name is empty.",
    );

    const RATE: Setting<Option<Rate>> = key(
        "rate",
        &RATE_OR_OFF,
        "The rate limit of each tenant, across all processes. It is divided among the workers like `limits.rate`. Default: {default}.",
    )
    .with_default("off");

    const CONCURRENCY: Setting<Option<u32>> = key(
        "concurrency",
        &OrWord(Numbers(1..=10_000), "off"),
        "The maximum number of concurrent calls of each tenant, across all processes: {min} to {max}. Each record of a batch counts. It is divided among the workers like `rate` and rounded down, but each worker gets at least 1. Default: {default}.",
    )
    .with_default("off");

    const PARTITIONED: Setting<bool> = key(
        "partitioned",
        &SWITCH,
        "Confirms that all records of a tenant are in one source partition. Its owner then gets the tenant's whole `rate` and `concurrency`. Default: {default}.",
    )
    .with_default("false");

    const OVERRIDES: Key = key(
        "overrides",
        &Shape::Map(&Shape::Table(&TENANT_OVERRIDE_TABLE)),
        "The limits of single tenants, by name.",
    );

    const EXPOSE_NAMES: Setting<bool> = key(
        "expose-names",
        &SWITCH,
        "Whether metrics and the other responses that need no login show the names of tenants. Default: {default}.",
    )
    .with_default("false");
);

const TENANT_KEY_TABLE: TableKeys = TableKeys {
    id: "tenant-key",
    keys: &[HEADER.entry, JSON.entry, AVRO.entry, KEY_FIELD.entry],
};

const KEY_FIELD: Key = key(
    "key",
    &Shape::Text,
    "A JSON pointer into the decoded record key.",
);

// These only describe the keys. The values are parsed as those of `tenants` itself.
table!(
    const TENANT_OVERRIDE_TABLE: TableKeys = TableKeys::new("tenant-override");

    const OWN_RATE: Key<Option<Rate>> = key(
        RATE.name(),
        &RATE_OR_OFF,
        "The tenant's rate limit. Default: `tenants.rate`.",
    );

    const OWN_CONCURRENCY: Key = key(
        CONCURRENCY.name(),
        &Shape::AnyOf(&[Shape::Integer, OFF]),
        "The tenant's maximum number of concurrent calls. Default: `tenants.concurrency`.",
    );

    pub(crate) const WEIGHT: Setting<u32> = key(
        "weight",
        &Numbers(1..=1_000),
        "The tenant's part of the handler's concurrent calls while others wait too: {min} to {max}. Default: {default}.",
    )
    .with_default("1");
);
