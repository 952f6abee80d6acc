//! The commit order and the key order of a round's pipeline.

use redrive_ledger::Guard;

use crate::load::Plan;

/// All modes but the first commit out of order. [`Self::OUT_OF_ORDER`] have a tail of slow calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    InOrder,
    Unguarded,
    Park,
    Latest,
    Contiguous,
    /// With a handler that fails and loses responses at random. The audit includes the
    /// handler's data.
    Lossy(Lossy),
    /// Like [`Self::Lossy`], with tenants whose rates make them defer records.
    Tenants(Lossy),
}

/// The ordering of a [`Mode::Lossy`] round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lossy {
    Latest,
    LatestInBatches,
    Park,
    Contiguous,
}

impl Lossy {
    pub(super) fn guard(self) -> Guard {
        match self {
            Self::Latest | Self::LatestInBatches => Guard::Latest("rev".to_owned()),
            Self::Park => Guard::None,
            Self::Contiguous => Guard::Contiguous("rev".to_owned()),
        }
    }
}

impl Mode {
    pub const OUT_OF_ORDER: [Self; 4] =
        [Self::Unguarded, Self::Park, Self::Latest, Self::Contiguous];

    /// The modes take turns, starting with [`Self::InOrder`] in round 1.
    pub fn of_round(number: usize) -> Self {
        let all = [Self::InOrder].into_iter().chain(Self::OUT_OF_ORDER);
        let turn = all.cycle().nth(number.saturating_sub(1));
        turn.unwrap_or(Self::InOrder)
    }

    pub(super) const fn lossy(self) -> Option<Lossy> {
        match self {
            Self::Lossy(lossy) | Self::Tenants(lossy) => Some(lossy),
            Self::InOrder | Self::Unguarded | Self::Park | Self::Latest | Self::Contiguous => None,
        }
    }

    pub(super) const fn commit_order(self) -> &'static str {
        match self {
            Self::InOrder => "partition",
            Self::Unguarded
            | Self::Park
            | Self::Latest
            | Self::Contiguous
            | Self::Lossy(_)
            | Self::Tenants(_) => "key",
        }
    }

    /// The keys of the table `order`.
    pub(super) const fn order(self) -> &'static str {
        match self {
            Self::InOrder | Self::Unguarded => "",
            Self::Tenants(lossy) => Self::Lossy(lossy).order(),
            Self::Park | Self::Lossy(Lossy::Park) => "while-retrying = \"park\"",
            Self::Latest | Self::Lossy(Lossy::Latest | Lossy::LatestInBatches) => {
                "guard = \"latest\"\nversion = { header = \"rev\" }"
            }
            Self::Contiguous | Self::Lossy(Lossy::Contiguous) => {
                "guard = \"contiguous\"\nversion = { header = \"rev\" }\nfirst = 1\ngap-timeout = \"10m\""
            }
        }
    }

    /// Whether a record with this plan needs a key of its own. Otherwise the guard would drop its
    /// retry, which changes the planned counts, or would wait for its version.
    pub(super) const fn needs_own_key(self, plan: Plan) -> bool {
        match self {
            Self::InOrder | Self::Unguarded | Self::Park | Self::Lossy(_) | Self::Tenants(_) => {
                false
            }
            Self::Latest => !matches!(plan, Plan::Succeeds),
            Self::Contiguous => matches!(plan, Plan::FailsForEver | Plan::Broken),
        }
    }
}
