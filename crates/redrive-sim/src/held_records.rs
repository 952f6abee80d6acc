//! Which plans hold records, and their bounds.

use super::random::{Random, mix};
use super::topic;
use super::topic::Topic;
use super::versions::VERSION;
use redrive_core::config::policy::{
    Contiguous, First, HeldBounds, Latest, OrderMode, OrderPolicy, Source, WhileRetrying,
};
use redrive_core::record::HeaderName;
use redrive_core::record::position::TopicName;
use redrive_core::state::guard::Version;

/// Makes some plans hold records. Uses its own random stream, so the rest of the plan does not
/// change.
pub fn holding(order: OrderPolicy, seed: u64) -> OrderPolicy {
    let mut random = Random::new(mix(seed ^ 0x4e1d));
    let held = bounds(seed, &mut random);
    // This draw keeps the plans of recorded seeds as they are.
    random.pick(&[(), ()]);
    match &order.mode {
        OrderMode::None if random.chance(35) => {
            let stale = random
                .chance(50)
                .then(|| TopicName::new(&topic::topic_name(Topic::StaleOutput)));
            let mode = OrderMode::Contiguous(Contiguous {
                version: vec![Source::Header(HeaderName::from_static(VERSION))],
                gap_timeout: if random.chance(70) {
                    random.millis(200, 20_000)
                } else {
                    random.millis(60_000, 180_000)
                },
                first: *random.pick(&[First::Any, First::Any, First::At(Version(1))]),
                stale_output: stale,
            });
            OrderPolicy {
                mode,
                held,
                ..order
            }
        }
        OrderMode::None if random.chance(50) => OrderPolicy {
            mode: OrderMode::Key,
            held,
            ..order
        },
        OrderMode::Latest(rules) if random.chance(25) => OrderPolicy {
            mode: OrderMode::Latest(Latest {
                retrying: WhileRetrying::Park,
                ..rules.clone()
            }),
            held,
            ..order
        },
        OrderMode::None
        | OrderMode::Key
        | OrderMode::Strict
        | OrderMode::Latest(_)
        | OrderMode::Contiguous(_) => order,
    }
}

pub fn bounds(seed: u64, random: &mut Random) -> HeldBounds {
    let (bytes, per_worker) = [
        (0, 10_000),
        (20_000, 10_000),
        (20_000, 5),
        (64 << 20, 10_000),
    ][(mix(seed) % 4) as usize];
    HeldBounds {
        per_key: *random.pick(&[2, 4, 10_000]),
        bytes,
        per_worker,
    }
}

/// The settings of a pipeline with contiguous versions.
pub fn count(order: &OrderPolicy) -> Option<&Contiguous> {
    match &order.mode {
        OrderMode::Contiguous(rules) => Some(rules),
        OrderMode::None | OrderMode::Key | OrderMode::Strict | OrderMode::Latest(_) => None,
    }
}
