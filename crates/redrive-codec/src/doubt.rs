//! Finds the records that must not reach the handler until the topology says what they mean.

use redrive_core::config::policy::{OrderMode, Source};
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::{job, read_source_due_time};
use redrive_core::record::{Header, HeaderName};
use redrive_core::time::Timestamp;
use redrive_core::worker::data_warning::Name;
use redrive_topology::model::{Assumption, Body, Format, Pipeline};

use crate::document::SchemaResolver;
use crate::unwrap::Unwrapped;

/// The first time with 13 digits in milliseconds, and with 10 in seconds: September 2001.
const EARLIEST_DUE: Timestamp = Timestamp::from_millis(1_000_000_000_000);

/// The questions that a pipeline's topology leaves open.
#[derive(Clone, Debug, Default)]
pub(super) struct Doubts {
    /// The header that has a record's due time.
    due: Option<HeaderName>,
    /// Whether the event id is a field that is 0 if it is not set.
    has_typed_event_id: bool,
    /// The same for the operation id.
    has_typed_operation_id: bool,
    omits_union_names: bool,
    /// Whether a partial row could follow a dead letter that has its missing columns.
    passes_dead_letters: bool,
}

impl Doubts {
    pub(super) fn of(
        Pipeline {
            payload, policy, ..
        }: &Pipeline,
    ) -> Self {
        let is_open = |assumption| !payload.assumptions.contains(&assumption);
        let is_typed = |id: &Option<Source>| {
            matches!(id, Some(Source::Value(_)))
                && matches!(payload.decode, Format::Avro | Format::Protobuf)
                && payload.unwrap.is_none()
                && is_open(Assumption::ZeroIsAnId)
        };
        let due = if is_open(Assumption::SmallDueTimeIsPast) {
            policy.due.clone()
        } else {
            None
        };
        Self {
            due,
            has_typed_event_id: is_typed(&policy.identity.event_id),
            has_typed_operation_id: is_typed(&policy.identity.operation_id),
            omits_union_names: payload.decode == Format::Avro
                && payload.body == Body::Json
                && payload.avro_union_names.is_none(),
            passes_dead_letters: policy.partial_rows
                && matches!(policy.order.mode, OrderMode::Key)
                && is_open(Assumption::PartialRowsAreIndependent),
        }
    }

    /// Why the handler must not get this record yet.
    pub(super) fn about(
        &self,
        envelope: &Envelope,
        unwrapped: Option<&Unwrapped>,
        resolver: &mut SchemaResolver,
    ) -> Option<Unsettled> {
        // The handler already has the record of an open job.
        if job::is_open(envelope) {
            return None;
        }
        self.small_due_time(&envelope.foreign)
            .or_else(|| self.zero_id(envelope))
            .or_else(|| unwrapped?.ambiguous_null())
            .or_else(|| unwrapped?.delete_as_row())
            .or_else(|| self.partial_row(unwrapped?))
            .or_else(|| {
                self.omits_union_names
                    .then(|| resolver.look_alike(envelope.into()))?
            })
    }

    fn small_due_time(&self, headers: &[Header]) -> Option<Unsettled> {
        let name = self.due.as_ref()?;
        let header = headers.iter().rfind(|header| header.name == *name)?;
        let number: f64 = str::from_utf8(header.value.as_ref()?)
            .ok()?
            .trim()
            .parse()
            .ok()?;
        let due = read_source_due_time(headers, name, EARLIEST_DUE).ok()??;
        // Producers write 0 for "no delay".
        (number != 0.0 && due < EARLIEST_DUE).then(|| {
            Unsettled::new(
                &format!(
                    "header `{}` has a number that is too small for a due time, and may be meant as \
                     a delay",
                    Name(name.as_str())
                ),
                &format!(
                    "have the producer write the time itself; to handle such records at once, add {}",
                    Assumption::SmallDueTimeIsPast.line()
                ),
            )
        })
    }

    fn zero_id(&self, envelope: &Envelope) -> Option<Unsettled> {
        let ids = &envelope.identity;
        let zero = Some(b"0".as_slice());
        let is_zero = self.has_typed_event_id && ids.event_id.as_deref() == zero
            || self.has_typed_operation_id && ids.operation_id.as_deref() == zero;
        is_zero.then(|| {
            Unsettled::new(
                "a record has the id 0, like every record whose producer has not set that field, \
                 and a handler that deduplicates would apply only one of them",
                &format!(
                    "take the id from another field in `identity`; if 0 is a real id, add {}",
                    Assumption::ZeroIsAnId.line()
                ),
            )
        })
    }

    fn partial_row(&self, unwrapped: &Unwrapped) -> Option<Unsettled> {
        (self.passes_dead_letters && unwrapped.lacks_columns()).then(|| {
            Unsettled::new(
                "an update lacks its unchanged large columns, which are lost if an earlier record \
                 of its row becomes a dead letter",
                &format!(
                    "replay the open cases, and set `order = {{ guard = \"latest\", version = \
                     \"offset\", while-retrying = \"park\" }}`; if the handler keeps no rows, add {}",
                    Assumption::PartialRowsAreIndependent.line()
                ),
            )
        })
    }
}
