//! The commit order and the key order of a round's pipeline.

use redrive_ledger::Guard;

use super::drawn::Drawn;
use crate::load::Plan;

/// The fixed modes after the first commit out of order. [`Self::OUT_OF_ORDER`] have a tail of slow calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    InOrder,
    Unordered,
    Key,
    Latest,
    Contiguous,
    /// With a handler that fails and loses responses at random. The audit includes the
    /// handler's data.
    Lossy(Lossy),
    /// Like [`Self::Lossy`], with tenants whose rates make them defer records.
    Tenants(Lossy),
    /// Like [`Self::Lossy`], with the settings and operator actions of this swarm seed. The audit
    /// includes `redrive lag` and `redrive trace`.
    Drawn(u64),
}

/// The ordering of a [`Mode::Lossy`] round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lossy {
    Latest,
    LatestInBatches,
    Key,
    Contiguous,
}

impl Lossy {
    pub(super) fn guard(self) -> Guard {
        match self {
            Self::Latest | Self::LatestInBatches => Guard::Latest("rev".to_owned()),
            Self::Key => Guard::None,
            Self::Contiguous => Guard::Contiguous("rev".to_owned()),
        }
    }
}

impl Mode {
    pub const OUT_OF_ORDER: [Self; 4] =
        [Self::Unordered, Self::Key, Self::Latest, Self::Contiguous];

    pub(super) fn drawn(self) -> Option<Drawn> {
        let Self::Drawn(seed) = self else {
            return None;
        };
        Some(Drawn::new(seed))
    }

    pub(super) fn has_sources(self) -> bool {
        self.drawn().is_some_and(|drawn| drawn.has_sources())
    }

    pub(super) const fn lossy(self) -> Option<Lossy> {
        match self {
            Self::Lossy(lossy) | Self::Tenants(lossy) => Some(lossy),
            Self::InOrder
            | Self::Unordered
            | Self::Key
            | Self::Latest
            | Self::Contiguous
            | Self::Drawn(_) => None,
        }
    }

    /// The keys of the pipeline's table that depend on the mode.
    pub(super) fn settings(self) -> String {
        if let Some(drawn) = self.drawn() {
            return drawn.settings(None);
        }
        let commit_order = if self == Self::InOrder {
            "partition"
        } else {
            "key"
        };
        let repeats = if self.lossy().is_some() {
            // Random failures never use up this many attempts.
            30
        } else {
            // One more than any planned success needs.
            2
        };
        let batch = if self.lossy() == Some(Lossy::LatestInBatches) {
            "{}"
        } else {
            "'off'"
        };
        let tenants = if let Self::Tenants(_) = self {
            "tenants = { key.header = 'customer', overrides = { 0.rate = '30/s', 1.rate = '60/s' } }"
        } else {
            ""
        };
        // Once only the records that always fail are left, they would look like an outage.
        let breaker = if self.lossy().is_none() {
            "limits.breaker = 'off'"
        } else {
            ""
        };
        let order = self.order();
        format!(
            "handler.http.batch = {batch}
retry = {{ tiers = ['500ms', '2s'], last-tier-repeats = {repeats}, deadline = '1h' }}
workers.commit-order = '{commit_order}'
{order}
{tenants}
{breaker}
"
        )
    }

    /// Whether records can be dropped as stale.
    pub(super) fn drops_records(self) -> bool {
        matches!(self.lossy(), Some(Lossy::Latest | Lossy::LatestInBatches))
            || self.drawn().is_some_and(|drawn| drawn.drops_records())
    }

    /// The setting `order`, which is empty for the default.
    const fn order(self) -> &'static str {
        match self {
            Self::InOrder | Self::Key | Self::Lossy(Lossy::Key) | Self::Drawn(_) => "",
            Self::Unordered => "order = \"none\"",
            Self::Tenants(lossy) => Self::Lossy(lossy).order(),
            Self::Latest | Self::Lossy(Lossy::Latest | Lossy::LatestInBatches) => {
                "order.guard = \"latest\"\norder.version = { header = \"rev\" }"
            }
            Self::Contiguous | Self::Lossy(Lossy::Contiguous) => {
                "order.guard = \"contiguous\"\norder.version = { header = \"rev\" }\norder.first = 1\norder.gap-timeout = \"10m\""
            }
        }
    }

    /// Whether a record with this plan needs a key of its own. Otherwise the guard would drop its
    /// retry, which changes the planned counts, or would wait for its version.
    pub(super) const fn needs_own_key(self, plan: Plan) -> bool {
        match self {
            Self::InOrder
            | Self::Unordered
            | Self::Key
            | Self::Lossy(_)
            | Self::Tenants(_)
            | Self::Drawn(_) => false,
            Self::Latest => !matches!(plan, Plan::Succeeds),
            Self::Contiguous => matches!(plan, Plan::FailsForEver | Plan::Broken),
        }
    }
}
