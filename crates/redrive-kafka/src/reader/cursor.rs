//! Reads ranges of partitions one poll at a time, and decides when a range has ended.
//!
//! The caller owns the consumer, configured with [`with_log_ends`](crate::client::config::with_log_ends).
//! It chooses the isolation level, how long to wait, and when to give up.
//!
//! **A range ends when the consumer has passed its end.** Silence and errors never end one. Offsets are
//! not dense, so there are three ways to pass the end:
//!
//! 1. A record is at the last offset, or after it.
//! 2. At an EOF event, the consumer's position is at the end. It moves past transaction markers.
//! 3. The position does not move past aborted or compacted records, so only an EOF event shows that
//!    nothing else is left. But that event also comes at an open transaction, or from a new leader
//!    whose followers have not fetched yet. So the leader must first report an end offset that covers
//!    the range, and then a second read of the rest must find nothing either.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use rdkafka::Offset as ClientOffset;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::{BorrowedMessage, Message};

use crate::client::error::ends_reading;
use crate::client::offsets::{self, Place};
use crate::client::raw;
use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::position::{Offset, Partition};

/// The timeout of the request for a log's end. It follows an EOF event, so the leader is connected.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a blocking read asks whether it is still wanted.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The unread part of a range.
#[derive(Debug)]
pub(crate) struct Span {
    place: Place,
    unread: Range<Offset>,
    starts_at_log_start: bool,
    continues_to_log_end: bool,
    /// The offset from which the rest is being read a second time.
    reread_from: Option<Offset>,
}

impl Span {
    pub(crate) const fn new(place: Place, unread: Range<Offset>) -> Self {
        Self {
            place,
            unread,
            starts_at_log_start: false,
            continues_to_log_end: false,
            reread_from: None,
        }
    }

    /// Starts wherever the log starts at the first fetch, which retention cannot overtake.
    pub(crate) const fn at_log_start(mut self) -> Self {
        self.starts_at_log_start = true;
        self
    }

    /// Continues after the end of the range, up to the next EOF event. That event does not name its
    /// topic, so it counts for every topic that the cursor reads.
    pub(crate) const fn until_log_end(mut self) -> Self {
        self.continues_to_log_end = true;
        self
    }

    /// The number of unread offsets.
    pub(crate) fn offsets(&self) -> u64 {
        self.unread.end.since(self.unread.start)
    }

    fn advance(&mut self, next: Offset) {
        self.unread.start = self.unread.start.max(next);
        self.starts_at_log_start = false;
    }

    const fn start(&self) -> ClientOffset {
        if self.starts_at_log_start {
            ClientOffset::Beginning
        } else {
            ClientOffset::Offset(self.unread.start.0)
        }
    }
}

/// The result of one poll.
pub(crate) enum Step<'a> {
    /// A record of a range. The last one also ends its range.
    Record(BorrowedMessage<'a>),
    /// These ranges have no further record.
    Ended(Vec<Place>),
    /// The readable log ends before this range does: a transaction is open, or the log is shorter.
    /// The range stays open.
    Short(Place),
    /// Nothing has arrived, or an error after which the client retries without skipping a record.
    /// That includes a missing ACL.
    Idle(Option<KafkaError>),
}

/// The ranges that one consumer is reading, at most one in each partition. Every call must get that
/// consumer.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    /// By partition number, which is all that an EOF event has. No list is empty.
    open: BTreeMap<Partition, Vec<Span>>,
    /// Runs from the first of the consecutive polls without a record.
    silence: Option<MonotonicTimer>,
}

impl Cursor {
    /// Replaces the consumer's assignment.
    pub(crate) fn open(
        client: &BaseConsumer<impl ConsumerContext>,
        spans: Vec<Span>,
    ) -> KafkaResult<Self> {
        let mut cursor = Self::default();
        client.unassign()?;
        cursor.add(client, spans)?;
        Ok(cursor)
    }

    /// Starts to read partitions that are not open.
    pub(crate) fn add(
        &mut self,
        client: &BaseConsumer<impl ConsumerContext>,
        spans: Vec<Span>,
    ) -> KafkaResult<()> {
        let starts = spans
            .iter()
            .map(|span| (&span.place.0, span.place.1, span.start()));
        client.incremental_assign(&offsets::list_at(starts)?)?;
        for span in spans {
            self.open.entry(span.place.1).or_default().push(span);
        }
        Ok(())
    }

    /// Stops reading a partition, and returns its range if it was open. Prefetched records are skipped.
    pub(crate) fn close(
        &mut self,
        client: &BaseConsumer<impl ConsumerContext>,
        place: &Place,
    ) -> Option<Span> {
        let (topic, partition) = place;
        let spans = self.open.get_mut(partition)?;
        let span = spans.remove(spans.iter().position(|span| span.place == *place)?);
        if spans.is_empty() {
            self.open.remove(partition);
        }
        if let Err(error) = client.incremental_unassign(&offsets::list([(topic, *partition)])) {
            tracing::debug!(%topic, %partition, %error, "cannot unassign a partition");
        }
        Some(span)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// The offsets that are left of each open range.
    pub(crate) fn unread(&self) -> impl Iterator<Item = &Range<Offset>> {
        self.open.values().flatten().map(|span| &span.unread)
    }

    /// How long the polls have returned no record.
    pub(crate) fn silence(&self) -> Duration {
        self.silence.map_or(Duration::ZERO, MonotonicTimer::elapsed)
    }

    /// Polls once. After an error, further steps may skip records or never end a range.
    pub(crate) fn step<'a>(
        &mut self,
        client: &'a BaseConsumer<impl ConsumerContext>,
        wait: Duration,
    ) -> KafkaResult<Step<'a>> {
        let error = match client.poll(wait) {
            Some(Ok(record)) => return Ok(self.on_record(client, record)),
            Some(Err(error)) => Some(error),
            None => None,
        };
        self.silence.get_or_insert_with(MonotonicTimer::start);
        match error {
            Some(KafkaError::PartitionEOF(partition)) => self.on_eof(client, Partition(partition)),
            Some(error) if ends_reading(&error) => Err(error),
            transient => Ok(Step::Idle(transient)),
        }
    }

    /// Passes records to `each` until it breaks or all ranges have ended, and waits for open
    /// transactions. Fails after `record_timeout` without a record, and with [`KafkaError::Canceled`]
    /// once `is_wanted` returns `false`.
    pub(crate) fn read(
        mut self,
        client: &BaseConsumer<impl ConsumerContext>,
        record_timeout: Duration,
        is_wanted: impl Fn() -> bool,
        mut each: impl FnMut(&BorrowedMessage<'_>) -> ControlFlow<()>,
    ) -> KafkaResult<()> {
        while !self.is_done() {
            if !is_wanted() {
                return Err(KafkaError::Canceled);
            }
            match self.step(client, POLL_INTERVAL)? {
                Step::Record(record) if each(&record).is_break() => break,
                Step::Idle(error) if self.silence() >= record_timeout => {
                    return Err(error.unwrap_or(KafkaError::NoMessageReceived));
                }
                Step::Record(_) | Step::Ended(_) | Step::Short(_) | Step::Idle(_) => {}
            }
        }
        Ok(())
    }

    fn on_record<'a>(
        &mut self,
        client: &BaseConsumer<impl ConsumerContext>,
        record: BorrowedMessage<'a>,
    ) -> Step<'a> {
        self.silence = None;
        let offset = Offset(record.offset());
        let topic = record.topic();
        let spans = self.open.get_mut(&Partition(record.partition()));
        let mut spans = spans.into_iter().flatten();
        let Some(span) = spans.find(|span| span.place.0.as_str() == topic) else {
            return Step::Idle(None);
        };
        if offset < span.unread.start && !span.starts_at_log_start {
            return Step::Idle(None);
        }
        span.advance(offset.next());
        if span.continues_to_log_end || !span.unread.is_empty() {
            return Step::Record(record);
        }
        let is_in_range = offset < span.unread.end;
        let place = span.place.clone();
        self.close(client, &place);
        if is_in_range {
            Step::Record(record)
        } else {
            Step::Ended(vec![place])
        }
    }

    fn on_eof(
        &mut self,
        client: &BaseConsumer<impl ConsumerContext>,
        partition: Partition,
    ) -> KafkaResult<Step<'static>> {
        let Some(spans) = self.open.get_mut(&partition) else {
            return Ok(Step::Idle(None));
        };
        // Before this event, the position may still be that of an earlier read.
        let mut positions = offsets::list(spans.iter().map(|span| (&span.place.0, partition)));
        raw::position(client, &mut positions)?;
        let mut ended = Vec::new();
        for (span, position) in spans.iter_mut().zip(positions.elements()) {
            if let ClientOffset::Offset(next) = position.offset() {
                span.advance(Offset(next));
            }
            if span.unread.is_empty() {
                ended.push(span.place.clone());
            }
        }
        // With several topics, the event may be that of another one.
        if let [span] = spans.as_slice()
            && ended.is_empty()
        {
            let place = span.place.clone();
            if span.reread_from != Some(span.unread.start) {
                let end = span.unread.end;
                return self.reread(client, place, end);
            }
            ended.push(place);
        }
        for place in &ended {
            self.close(client, place);
        }
        Ok(Step::Ended(ended))
    }

    /// Reads the rest of a range again, unless its log is known to end before `end`. After a failed
    /// request, this only causes another EOF event, and so another request.
    fn reread(
        &mut self,
        client: &BaseConsumer<impl ConsumerContext>,
        place: Place,
        end: Offset,
    ) -> KafkaResult<Step<'static>> {
        let (topic, partition) = &place;
        let log = offsets::log(client, topic, *partition, REQUEST_TIMEOUT);
        if log.as_ref().is_ok_and(|log| log.end < end) {
            return Ok(Step::Short(place));
        }
        if let Some(mut span) = self.close(client, &place) {
            span.reread_from = log.is_ok().then_some(span.unread.start);
            self.add(client, vec![span])?;
        }
        Ok(Step::Idle(log.err()))
    }
}

#[cfg(feature = "broker-tests")]
#[cfg(test)]
mod tests;
