//! Warnings about the records or responses of a pipeline that cause no failure, but can leave wrong
//! data behind or reveal masked data.
//!
//! The codec, the handler and the worker raise them. A worker takes them for its log and its
//! heartbeat, and `redrive try` for its report.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, PoisonError, RwLock};
use std::{fmt, mem};

use serde::Serialize;

/// Records decide how many subjects there are, and every heartbeat repeats their warnings.
const MAX_SUBJECTS_PER_KIND: usize = 32;

/// PostgreSQL's names have up to 63 bytes, and MySQL's 64 characters.
const MAX_NAME_CHARS: usize = 64;

/// What a warning is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DataWarningKind {
    MaskedTenant,
    EqualIds,
    JobState,
    JobLocation,
}

impl DataWarningKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::MaskedTenant => "masked-tenant",
            Self::EqualIds => "equal-ids",
            Self::JobState => "job-state",
            Self::JobLocation => "job-location",
        }
    }
}

/// One warning. It has the names of tables, columns and fields, but no record values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DataWarning {
    pub kind: &'static str,
    pub message: String,
    pub hint: String,
}

/// The warnings of one pipeline in one process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct DataWarnings(Arc<RwLock<Raised>>);

#[derive(Debug, Default)]
struct Raised {
    /// With the hash of the subject.
    subjects: BTreeSet<(DataWarningKind, u64)>,
    untaken: Vec<DataWarning>,
}

impl DataWarnings {
    /// Raises a warning once for each subject. `describe` returns the message and the hint, and
    /// passes every name from a record or a registry through [`Name`].
    ///
    /// A repetition costs a hash and a read lock.
    pub fn raise(
        &self,
        kind: DataWarningKind,
        subject: impl Hash,
        describe: impl FnOnce() -> (String, String),
    ) {
        let mut hasher = DefaultHasher::new();
        subject.hash(&mut hasher);
        let subject = (kind, hasher.finish());
        let is_new = |raised: &Raised| {
            !raised.subjects.contains(&subject) && raised.count(kind) <= MAX_SUBJECTS_PER_KIND
        };
        if !is_new(&self.0.read().unwrap_or_else(PoisonError::into_inner)) {
            return;
        }
        let mut raised = self.0.write().unwrap_or_else(PoisonError::into_inner);
        // Another worker may have been faster.
        if !is_new(&raised) {
            return;
        }
        let (message, hint) = if raised.count(kind) < MAX_SUBJECTS_PER_KIND {
            describe()
        } else {
            (
                format!(
                    "there are more than {MAX_SUBJECTS_PER_KIND} warnings of the kind `{}`",
                    kind.as_str()
                ),
                "fix those that are shown, and restart the workers to see the others".to_owned(),
            )
        };
        raised.subjects.insert(subject);
        raised.untaken.push(DataWarning {
            kind: kind.as_str(),
            message,
            hint,
        });
    }

    /// Whether a warning of this kind has been raised.
    pub fn has(&self, kind: DataWarningKind) -> bool {
        let raised = self.0.read().unwrap_or_else(PoisonError::into_inner);
        raised.count(kind) > 0
    }

    /// Returns the warnings that no caller has taken yet.
    pub fn take(&self) -> Vec<DataWarning> {
        let mut raised = self.0.write().unwrap_or_else(PoisonError::into_inner);
        mem::take(&mut raised.untaken)
    }
}

impl Raised {
    fn count(&self, kind: DataWarningKind) -> usize {
        self.subjects.range((kind, 0)..=(kind, u64::MAX)).count()
    }
}

/// Displays an untrusted name: truncated, and with control and invisible characters escaped.
#[derive(Clone, Copy, Debug)]
pub struct Name<'a>(pub &'a str);

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start: String = self.0.chars().take(MAX_NAME_CHARS).collect();
        let rest = if start.len() < self.0.len() {
            "…"
        } else {
            ""
        };
        write!(f, "{}{rest}", start.escape_debug())
    }
}

/// The words that follow the name of a column or a key field, if its table is known.
pub fn of_table(table: Option<&str>) -> String {
    let words = table.map(|table| format!(" of table `{}`", Name(table)));
    words.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raise(warnings: &DataWarnings, kind: DataWarningKind, subject: usize) {
        warnings.raise(kind, subject, || (subject.to_string(), String::new()));
    }

    #[test]
    fn a_subject_is_reported_once_for_all_clones() {
        let warnings = DataWarnings::default();
        raise(&warnings.clone(), DataWarningKind::EqualIds, 1);
        assert_eq!(warnings.take().len(), 1);
        raise(&warnings, DataWarningKind::EqualIds, 1);
        assert_eq!(warnings.take(), []);
    }

    #[test]
    fn too_many_warnings_of_one_kind_are_announced_and_hide_no_other_kind() {
        let warnings = DataWarnings::default();
        (0..1_000).for_each(|subject| raise(&warnings, DataWarningKind::EqualIds, subject));
        raise(&warnings, DataWarningKind::MaskedTenant, 0);
        let taken = warnings.take();
        let [more, other] = &taken[MAX_SUBJECTS_PER_KIND..] else {
            panic!("{taken:?}");
        };
        assert!(more.message.starts_with("there are more than 32"));
        assert_eq!(other.kind, "masked-tenant");
    }

    #[test]
    fn a_name_is_short_and_has_only_visible_characters() {
        assert_eq!(Name("a\n\u{202e}é").to_string(), r"a\n\u{202e}é");
        assert_eq!(Name(&"é".repeat(65)).to_string(), "é".repeat(64) + "…");
    }
}
