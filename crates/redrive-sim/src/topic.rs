//! The topics of a simulated pipeline.

use redrive_core::record::position::{Lane, TierIndex};
use redrive_core::worker::event::Target;

/// The source topic of every simulated pipeline.
pub const SOURCE_TOPIC: &str = "orders";
/// The control lane of every simulated pipeline.
pub const CONTROL_TOPIC: &str = "control";
/// The prefix of the tier topics' names.
pub const TIER_TOPIC: &str = "shop.orders.retry.";

/// A topic by its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Source,
    Control,
    Replay,
    Tier(TierIndex),
    Output,
    StaleOutput,
    DeadLetter,
    State,
    Cases,
    Audit,
}

impl From<Lane> for Topic {
    fn from(lane: Lane) -> Self {
        match lane {
            Lane::Source => Self::Source,
            Lane::Control => Self::Control,
            Lane::Replay => Self::Replay,
            Lane::Tier(tier) => Self::Tier(tier),
            Lane::Held => panic!("the held lane has no topic"),
        }
    }
}

impl From<Target> for Topic {
    fn from(target: Target) -> Self {
        match target {
            Target::Output | Target::Named(_) => Self::Output,
            Target::StaleOutput => Self::StaleOutput,
            Target::Tier(tier) => Self::Tier(tier),
            Target::DeadLetter => Self::DeadLetter,
            Target::State => Self::State,
            Target::Cases => Self::Cases,
            Target::Audit => Self::Audit,
            Target::Replay => Self::Replay,
        }
    }
}

/// The name of a topic that records are read from.
pub fn topic_name(topic: Topic) -> String {
    match topic {
        Topic::Source => SOURCE_TOPIC.to_owned(),
        Topic::Tier(tier) => format!("{TIER_TOPIC}{}", tier.0),
        Topic::Control => CONTROL_TOPIC.to_owned(),
        Topic::Replay => "replay".to_owned(),
        Topic::State => "state".to_owned(),
        Topic::Cases => "cases".to_owned(),
        Topic::Audit => "audit".to_owned(),
        Topic::Output => "output".to_owned(),
        Topic::StaleOutput => "stale".to_owned(),
        Topic::DeadLetter => "dlq".to_owned(),
    }
}
