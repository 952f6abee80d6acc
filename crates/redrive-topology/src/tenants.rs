//! Parses `[pipeline.NAME.tenants]`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::code::Code;
use crate::field_source::one_of;
use crate::field_source::{AVRO_KEY, HEADER_KEY, JSON_KEY};
use crate::filter::Readable;
use crate::limits;
use crate::parser::{ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{NumberKey, Numbers, Setting, SwitchKey, number, switch};
use crate::shape::{OFF, Shape, TableKeys, key, required};
use crate::value::or;
use redrive_core::config::options::CommitOrder;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::config::tenant::{Tenant, TenantLimit, TenantLimits};
use redrive_core::record::filter::RecordPart;

/// The settings of a pipeline's tenants that need a restart. The policy has the limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantSettings {
    /// The part of a record that names its tenant.
    pub key: RecordPart,
    /// Whether metrics and other responses that need no login show the names.
    pub exposes_names: bool,
}

/// Also sets the limits in `policy`, which must have its order, commit order and mask.
pub(crate) fn read(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    readable: Readable,
    policy: &mut Policy,
) -> Option<TenantSettings> {
    let section = pipeline.field("tenants")?.section(parser, TENANTS).ok()?;

    let default = limit(
        parser,
        &section,
        TenantLimit {
            rate: None,
            concurrency: None,
            weight: WEIGHT.default(),
        },
    );
    let mut overrides = BTreeMap::new();
    for field in section.open_section(parser, "overrides").fields() {
        if let Ok(table) = field.section(parser, TENANT_OVERRIDE) {
            overrides.insert(Tenant::from(field.name), limit(parser, &table, default));
        }
    }
    let is_partitioned = PARTITIONED.read(parser, &section);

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
        parser.report_with_hint(Code::TenantsNeedKeys, &section.key_at, message, hint);
    }

    let exposes_names = EXPOSE_NAMES.read(parser, &section);
    let key = section.required(parser, "key", "key = { json = \"/customer\" }");
    let key = key.and_then(|field| part(parser, &field, readable)).ok()?;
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

fn part(parser: &Parser<'_>, field: &Field<'_>, readable: Readable) -> ParseResult<RecordPart> {
    if field.value.is_str() {
        field.word(parser, &[("record-key", ())])?;
        return readable.key(parser, &field.at);
    }
    let chosen = one_of(parser, field, TENANT_KEY)?;
    readable.part(parser, &chosen, chosen.name, &chosen.resolved(parser)?)
}

fn limit(parser: &Parser<'_>, section: &Section<'_>, default: TenantLimit) -> TenantLimit {
    TenantLimit {
        rate: or(section.field("rate"), default.rate, |field| {
            let rate = (!field.is_off()).then(|| limits::rate(parser, &field));
            rate.transpose()
        }),
        concurrency: or(CONCURRENCY.field(section), default.concurrency, |field| {
            let calls = (!field.is_off()).then(|| CONCURRENCY.parse(parser, &field));
            calls.transpose()
        }),
        weight: WEIGHT.read_or(parser, section, default.weight),
    }
}

const CONCURRENCY: Setting<Numbers> = number(
    "concurrency",
    1..=10_000,
    r#"The maximum number of concurrent calls of each tenant, across all processes: {min} to {max}. Each record of a batch counts. It is divided among the workers like `rate` and rounded down, but each worker gets at least 1. Default: `"off"`."#,
)
.with_shape(Shape::AnyOf(&[Shape::Integer, OFF]));

const PARTITIONED: SwitchKey = switch(
    "partitioned",
    "Confirms that all records of a tenant are in one source partition. Its owner then gets the tenant's whole `rate` and `concurrency`. Default: {default}.",
)
.with_default(false);

const EXPOSE_NAMES: SwitchKey = switch(
    "expose-names",
    "Whether metrics and the other responses that need no login show the names of tenants. Default: {default}.",
)
.with_default(false);

pub(crate) const TENANTS: TableKeys = TableKeys {
    id: "tenants",
    keys: &[
        required(
            "key",
            Shape::AnyOf(&[Shape::Words(&["record-key"]), Shape::Choice(&TENANT_KEY)]),
            "The part of a record that names its tenant. Records without a string or a whole number there share one tenant, whose name is empty.",
        ),
        key(
            "rate",
            Shape::AnyOf(&[Shape::Rate, OFF]),
            r#"The rate limit of each tenant, across all processes. It is divided among the workers like `limits.rate`. Default: `"off"`."#,
        ),
        CONCURRENCY.key(),
        PARTITIONED.key(),
        key(
            "overrides",
            Shape::Map(&Shape::Table(&TENANT_OVERRIDE)),
            "The limits of single tenants, by name.",
        ),
        EXPOSE_NAMES.key(),
    ],
};

const TENANT_KEY: TableKeys = TableKeys {
    id: "tenant-key",
    keys: &[
        HEADER_KEY,
        JSON_KEY,
        AVRO_KEY,
        key(
            "key",
            Shape::Text,
            "A JSON pointer into the decoded record key.",
        ),
    ],
};

pub(crate) const WEIGHT: NumberKey<u32> = number(
    "weight",
    1..=1_000,
    "The tenant's part of the handler's slots while others wait too: {min} to {max}. Default: {default}.",
)
.with_default(1);

const TENANT_OVERRIDE: TableKeys = TableKeys {
    id: "tenant-override",
    keys: &[
        key(
            "rate",
            Shape::AnyOf(&[Shape::Rate, OFF]),
            "The tenant's rate limit. Default: `tenants.rate`.",
        ),
        key(
            CONCURRENCY.name(),
            Shape::AnyOf(&[Shape::Integer, OFF]),
            "The tenant's maximum number of concurrent calls. Default: `tenants.concurrency`.",
        ),
        WEIGHT.key(),
    ],
};
