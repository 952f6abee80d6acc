//! Reads the copy of a record as a worker does when it fetches it from the replay lane.
//!
//! The checks are those of `redrive-core`, in the order of the engine's `first_delivery`.

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::no_call::NoCall;
use redrive_codec::Awaited;
use redrive_core::ingest::read_replay_record;
use redrive_core::record::Record;
use redrive_core::record::class::Reason;
use redrive_core::record::completeness::Completeness;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::read_source_due_time;
use redrive_core::record::position::Lane;
use redrive_core::state::guard::extract::read_order;
use redrive_core::time::Timestamp;

/// What a worker knows about a copy before it looks at the state of the key.
pub(super) struct Reading {
    pub(super) envelope: Arc<Envelope>,
    pub(super) is_filtered: bool,
    /// Why it cannot be handled, as the reason and the detail of a dead letter. The detail is not
    /// masked.
    pub(super) defect: Option<(Reason, String)>,
    /// The earliest time of its call.
    pub(super) due: Timestamp,
}

pub(super) struct Intake<'a> {
    client: &'a PipelineClient,
    /// The schema ids of the values whose lookup has failed. Each try can take the registry's timeout.
    unavailable: BTreeSet<Option<u32>>,
}

impl<'a> Intake<'a> {
    pub(super) const fn new(client: &'a PipelineClient) -> Self {
        Self {
            client,
            unavailable: BTreeSet::new(),
        }
    }

    /// Reads the `copy` of `letter`.
    pub(super) fn read(
        &mut self,
        letter: &DeadLetter,
        mut copy: Record,
    ) -> Result<Reading, NoCall> {
        let policy = &self.client.pipeline.policy;
        let now = copy.timestamp;
        let schema = letter.schema_id();
        let mut codec = self.client.codec();
        let records = slice::from_mut(&mut copy);
        if self.unavailable.contains(&schema)
            || codec.decode_lane(Lane::Replay, records, &mut Awaited::one_try()) == 0
        {
            self.unavailable.insert(schema);
            return Err(NoCall::Undecoded);
        }
        let is_filtered = !codec.take_filtered().is_empty();
        let replay = read_replay_record(&copy, policy)
            .map_err(|_| NoCall::Rejected(Reason::BadControlHeader))?;
        let mut envelope = replay.envelope;
        Completeness::in_decoding(&copy.decoded).set(&mut envelope);
        let mut envelope = Arc::new(envelope);
        let unordered = read_order(&mut envelope, copy.fields(), policy).err();
        let due = policy.due.as_ref();
        let due = due.map_or(Ok(None), |name| {
            read_source_due_time(&envelope.foreign, name, now)
        });
        // A record that the filter excludes need not have what the pipeline requires of others.
        let defect = match (copy.decoded.map(|decoding| *decoding), replay.named, &due) {
            _ if is_filtered => unordered,
            (Some(Err(DecodeError::Never(undecodable))), ..) => {
                Some((undecodable.reason, undecodable.detail))
            }
            (_, Err(missing), _) => Some((Reason::NoOperationId, missing.to_string())),
            (.., Err(bad)) => unordered.or(Some((Reason::BadControlHeader, bad.to_string()))),
            (_, Ok(()), Ok(_)) => unordered,
        };
        Ok(Reading {
            envelope,
            is_filtered,
            defect,
            due: due
                .ok()
                .flatten()
                .max(replay.due)
                .map_or(now, |due| due.max(now)),
        })
    }
}
