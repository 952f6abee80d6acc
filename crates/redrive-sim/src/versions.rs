//! Which plans have a guard, and its settings.

use super::features::Features;
use super::held_records::{bounds, holding};
use super::plan::Fault;
use super::random::{Random, mix};
use super::topic;
use super::topic::Topic;
use redrive_core::config::policy::{
    Equal, Latest, OrderKey, OrderMode, OrderPolicy, Source, TombstoneVersion, VersionSource,
    WhileRetrying,
};
use redrive_core::record::HeaderName;
use redrive_core::record::position::TopicName;
use redrive_core::worker::event::Target;
use std::time::Duration;

/// The header with the version.
pub const VERSION: &str = "rev";

/// The first seed with offsets as versions. Seeds at the same distance from the first seed of any
/// other kind have them too.
pub const FIRST_OFFSET_SEED: u64 = 31_250_001;

/// The order policy of a seed. Uses its own random stream, so the rest of the plan does not change.
pub fn order(seed: u64, features: &Features) -> OrderPolicy {
    let mut random = Random::new(mix(seed ^ 0x7e57));
    if features.default_order {
        return OrderPolicy {
            key: order_key(&mut random),
            held: bounds(seed, &mut random),
            ..OrderPolicy::default()
        };
    }
    let uses_offsets = features.offsets_as_versions;
    if !random.chance(40) && !uses_offsets {
        return holding(OrderMode::None.into(), seed);
    }
    let mut rules = Latest {
        version: VersionSource::Fields(vec![Source::Header(HeaderName::from_static(VERSION))]),
        equal: *random.pick(&[Equal::Conflict, Equal::Conflict, Equal::Apply, Equal::Drop]),
        tombstone: *random.pick(&[TombstoneVersion::DeadLetter, TombstoneVersion::Next]),
        retrying: WhileRetrying::Overtake,
        stale_output: random
            .chance(50)
            .then(|| TopicName::new(&topic::topic_name(Topic::StaleOutput))),
    };
    if uses_offsets {
        rules.version = VersionSource::Offset;
        (rules.equal, rules.tombstone) = Default::default();
    }
    let mode = OrderMode::Latest(rules);
    let key = order_key(&mut random);
    holding(
        OrderPolicy {
            key,
            mode,
            ..OrderPolicy::default()
        },
        seed,
    )
}

fn order_key(random: &mut Random) -> OrderKey {
    if random.chance(15) {
        OrderKey::Partition
    } else {
        OrderKey::Record
    }
}

/// Periods in which the stale topic is unwritable. Uses its own random stream.
pub fn faults(seed: u64, order: &OrderPolicy, until: Duration) -> Vec<(Duration, Fault)> {
    let mut random = Random::new(mix(seed ^ 0x7e58));
    if order.stale_output().is_none() {
        return Vec::new();
    }
    let fault = |random: &mut Random| {
        let target = Target::StaleOutput;
        let lasts = random.millis(50, 10_000);
        match random.chance(70) {
            true => Fault::Unwritable { target, lasts },
            false => Fault::Refuse { target, lasts },
        }
    };
    (0..random.below(4))
        .map(|_| (random.time(Duration::ZERO, until), fault(&mut random)))
        .collect()
}

/// The settings of a guarded pipeline.
pub fn rules(order: &OrderPolicy) -> Option<&Latest> {
    match &order.mode {
        OrderMode::Latest(rules) => Some(rules),
        OrderMode::None | OrderMode::Key | OrderMode::Strict | OrderMode::Contiguous(_) => None,
    }
}
