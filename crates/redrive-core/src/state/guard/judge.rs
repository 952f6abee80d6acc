//! Compares an incoming version with the newest applied version of its key.

use crate::config::policy::{Equal, First, Latest, TombstoneVersion};
use crate::state::guard::{Entry, Version, fingerprint};

/// The decision of `guard = "latest"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Judgement {
    /// The record may follow the applied version, so the handler is called.
    Admitted {
        /// The record's version, or the one assigned to it.
        version: Version,
    },
    /// The same version is already applied.
    Duplicate,
    /// A newer version is already applied.
    Stale,
    /// The same version is already applied with a different value.
    Conflict {
        /// The conflicting version.
        version: Version,
    },
    /// The record has no valid version.
    NoVersion,
}

/// The decision of `guard = "contiguous"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Counted {
    /// The version is the next one, so the handler is called.
    Admitted,
    /// The version is already applied.
    Duplicate,
    /// The version precedes the start of the key's sequence.
    Stale,
    /// Earlier versions are missing.
    Deferred,
    /// The version cannot start a sequence because it has no predecessor.
    NoVersion,
}

/// Checks a version under `guard = "contiguous"`.
///
/// `applied` is the key's entry that is committed, or will be before any effect of this decision.
/// Its tag is the first version of the sequence.
pub fn contiguous(first: First, applied: Option<Entry>, version: Version) -> Counted {
    let (first, next) = match applied {
        Some(applied) => (applied.first(), applied.version.next()),
        None => (first.or(version), Some(first.or(version))),
    };
    if version < first {
        return Counted::Stale;
    }
    match next {
        Some(next) if version > next => Counted::Deferred,
        Some(next) if version == next => match (applied, version.before()) {
            (None, None) => Counted::NoVersion,
            (Some(_), _) | (None, Some(_)) => Counted::Admitted,
        },
        // The largest version has no successor.
        Some(_) | None => Counted::Duplicate,
    }
}

/// Checks a version under `guard = "latest"`.
///
/// `applied` is the key's newest version that is committed, or will be before any effect of this
/// decision.
pub fn latest(
    rules: &Latest,
    applied: Option<Entry>,
    version: Option<Version>,
    value: Option<&[u8]>,
) -> Judgement {
    let Some(version) = version else {
        return match (value, rules.tombstone) {
            (None, TombstoneVersion::Next) => next_after(applied),
            (Some(_), _) | (None, TombstoneVersion::DeadLetter) => Judgement::NoVersion,
        };
    };
    let Some(applied) = applied.filter(|applied| applied.version >= version) else {
        return Judgement::Admitted { version };
    };
    if applied.version > version {
        return Judgement::Stale;
    }
    match rules.equal {
        _ if applied.tag == fingerprint(value) => Judgement::Duplicate,
        Equal::Drop => Judgement::Duplicate,
        Equal::Apply => Judgement::Admitted { version },
        Equal::Conflict => Judgement::Conflict { version },
    }
}

/// Assigns a tombstone the version after the applied one.
fn next_after(applied: Option<Entry>) -> Judgement {
    let next = match applied {
        Some(applied) => applied.version.next(),
        // At or below the usual first version.
        None => Some(Version(0)),
    };
    next.map_or(Judgement::NoVersion, |version| Judgement::Admitted {
        version,
    })
}
