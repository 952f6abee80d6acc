//! Checks R7 with `sources`, content ids or a rename: handlers and stored records have the real origin and its ids.

use redrive_core::config::options::DefaultId;
use redrive_core::ingest::from_source;
use redrive_core::record::Record;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::position::Origin;
use redrive_core::time::Timestamp;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::{Cluster, Topic};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::lineage::{self, RecordOrigin};
use super::{Checker, broken};

impl Checker {
    /// The filter cannot exclude a record whose value it has not seen. Another group's failure
    /// is always excluded.
    pub(crate) fn note_if_uncopied(&mut self, root: RecordOrigin, copy: &Record) {
        if lineage::is_uncopied(copy) {
            self.histories.get_mut(&root).expect("a root").is_filtered =
                lineage::text(&copy.headers, "redrive-reason") == Some("other-group");
            self.reached.insert(Situation::Swarm("not copied"));
        }
    }

    /// Every call has the origin, timestamp and id of the record in the source, whichever way the
    /// record has taken.
    pub(super) fn check_identity(
        &self,
        cluster: &Cluster,
        root: Option<RecordOrigin>,
        called: &Envelope,
    ) -> Result<(), Breach> {
        let policy = &self.policy;
        let is_checked =
            policy.default_id.is_content() || policy.sources.is_some() || self.has_renames;
        if !is_checked {
            return Ok(());
        }
        let Some((root, original)) = root
            .filter(|root| root.place.topic == Topic::Source)
            .and_then(|root| Some((root, &cluster.log(root.place).at(root.offset)?.record)))
        else {
            return Ok(());
        };
        let (origin, timestamp) = root.in_source(original);
        let origin = Origin::read(&origin).expect("an origin");
        let default_id = match policy.default_id.clone() {
            DefaultId::Content { scope, ignored } if policy.sources.is_some() => {
                DefaultId::Content {
                    scope: format!("{scope}/{}", origin.topic),
                    ignored,
                }
            }
            other => other,
        };
        let record = Record {
            timestamp: Timestamp::from_millis(timestamp),
            ..original.clone()
        };
        let (source, _) = from_source(record, None, origin, &policy.identity);
        let id = default_id.of(&source).unwrap_or(source.event_id());
        let expected = (&source.origin, source.origin_timestamp, id);
        let found = (&called.origin, called.origin_timestamp, called.event_id());
        let history = (
            called.origin.to_string(),
            called.origin_timestamp.as_millis(),
        );
        let is_continued = history != root.in_source(original)
            && self.failures.origins(root, original).contains(&history);
        let detail = if expected != found && !Exemption::ContinuedOrigin.covers(is_continued) {
            format!("{root:?} is called as {found:?} instead of {expected:?}")
        } else if lineage::is_uncopied(original) {
            format!("{root:?} is called without its value")
        } else if policy.sources.is_some() && lineage::has_position(called.headers()) {
            format!("{root:?} is called with {:?}", called.headers())
        } else {
            return Ok(());
        };
        broken(Invariant::COPIES_PRESERVE_RECORD, detail)
    }
}
