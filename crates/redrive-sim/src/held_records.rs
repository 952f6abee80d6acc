//! Which plans hold records, and their bounds.

use super::random::{Random, mix};
use super::topic;
use super::topic::Topic;
use super::versions::VERSION;
use redrive_core::config::policy::{
    Contiguous, First, Guard, HeldBounds, OnExhausted, OrderPolicy, Source, WhileRetrying,
};
use redrive_core::record::HeaderName;
use redrive_core::record::position::TopicName;
use redrive_core::state::guard::Version;

/// Makes some plans hold records. Uses its own random stream, so the rest of the plan does not
/// change.
pub fn holding(order: OrderPolicy, seed: u64) -> OrderPolicy {
    let mut random = Random::new(mix(seed ^ 0x4e1d));
    let (bytes, per_worker) = [
        (0, 10_000),
        (20_000, 10_000),
        (20_000, 5),
        (64 << 20, 10_000),
    ][(mix(seed) % 4) as usize];
    let held = HeldBounds {
        per_key: *random.pick(&[2, 4, 10_000]),
        bytes,
        per_worker,
    };
    let on_exhausted = *random.pick(&[OnExhausted::Continue, OnExhausted::Follow]);
    let park = OrderPolicy {
        retrying: WhileRetrying::Park(on_exhausted),
        held,
        ..order.clone()
    };
    match &order.guard {
        Guard::None if random.chance(35) => {
            let stale = random
                .chance(50)
                .then(|| TopicName::new(&topic::topic_name(Topic::StaleOutput)));
            let guard = Guard::Contiguous(Contiguous {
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
                guard,
                held,
                ..order
            }
        }
        Guard::None if random.chance(50) => park,
        Guard::Latest(_) if random.chance(25) => park,
        Guard::None | Guard::Latest(_) | Guard::Contiguous(_) => order,
    }
}

/// The settings of a pipeline with contiguous versions.
pub fn count(order: &OrderPolicy) -> Option<&Contiguous> {
    match &order.guard {
        Guard::Contiguous(rules) => Some(rules),
        Guard::None | Guard::Latest(_) => None,
    }
}
