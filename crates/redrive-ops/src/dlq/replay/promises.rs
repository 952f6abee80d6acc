//! Counts the keys that a job may have left at an older record.
//!
//! A job sends an overtaken record on the promise that a later one of its key follows. That one can
//! stay unsent, fail, or be dropped because another operator has taken its case.

use std::collections::BTreeMap;

use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::replay::ReplayMode;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::record::replay::ReplayResult;

/// The task and the offset of the last record that a job sends for a key.
type Promised = (Partition, Offset);

#[derive(Debug, Default)]
pub(super) struct Promises {
    /// For each promised record that has not recovered, how many earlier ones have or still can.
    open: BTreeMap<Promised, u64>,
    /// By the subject of their receipts.
    in_flight: BTreeMap<String, Sent>,
}

#[derive(Debug)]
struct Sent {
    /// The later record that must follow this one.
    makes: Option<Promised>,
    /// This record, if an earlier one needs it.
    keeps: Option<Promised>,
}

impl Promises {
    pub(super) fn open_count(&self) -> u64 {
        u64::try_from(self.open.len()).unwrap_or(u64::MAX)
    }

    pub(super) fn on_sent(&mut self, kind: ReplayMode, letter: &DeadLetter) {
        let place = letter.order_place();
        let offsets = place.map(|place| place.offset).into_iter();
        let keeps = offsets
            .chain([letter.position().offset])
            .map(|offset| (letter.task, offset))
            .find(|own| self.open.contains_key(own));
        let makes = letter.sent_through.map(|last| (letter.task, last));
        if let Some(last) = makes {
            *self.open.entry(last).or_default() += 1;
        }
        if makes.is_some() || keeps.is_some() {
            let sent = Sent { makes, keeps };
            self.in_flight.insert(kind.name_of(letter), sent);
        }
    }

    /// Takes the final result of a record.
    pub(super) fn on_result(&mut self, subject: &str, result: ReplayResult) {
        let Some(Sent { makes, keeps }) = self.in_flight.remove(subject) else {
            return;
        };
        // The filter would have excluded the record in source order too.
        if matches!(result, ReplayResult::Recovered | ReplayResult::Filtered) {
            if let Some(own) = keeps {
                self.open.remove(&own);
            }
        } else if let Some(last) = makes
            && let Some(earlier) = self.open.get_mut(&last)
        {
            *earlier -= 1;
            if *earlier == 0 {
                self.open.remove(&last);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dlq::dead_letter::origin_headers;
    use crate::record::record;
    use redrive_core::record::position::{Origin, TopicName};
    use redrive_core::record::replay::ReplayResult::{Dropped, Failed, Overtaken, Recovered};
    use redrive_core::time::Timestamp;

    /// Sends record 1 on the promise of record 4, as far as there are `results` for them.
    fn open_after(results: &[ReplayResult]) -> u64 {
        let mut promises = Promises::default();
        let records = [("s/0/1", Some(Offset(4))), ("s/0/4", None)];
        for ((origin, sent_through), _) in records.iter().zip(results) {
            let born = Timestamp::from_millis(1);
            let headers = origin_headers(&Origin::read(origin).unwrap(), born).to_vec();
            let record = record(born, None, None, headers);
            let mut letter = DeadLetter::new(&TopicName::new("dlq"), Partition(0), record);
            letter.sent_through = *sent_through;
            promises.on_sent(ReplayMode::Resend, &letter);
        }
        for ((origin, _), result) in records.iter().zip(results) {
            promises.on_result(origin, *result);
        }
        assert!(promises.in_flight.is_empty());
        promises.open_count()
    }

    #[test]
    fn a_key_is_at_an_older_record_until_the_promised_one_has_recovered() {
        assert_eq!(open_after(&[Recovered]), 1);
        for last in [Dropped, Failed, Overtaken] {
            assert_eq!(open_after(&[Recovered, last]), 1);
        }
        assert_eq!(open_after(&[Recovered, Recovered]), 0);
    }

    #[test]
    fn a_record_that_has_not_recovered_needs_no_later_one() {
        for result in [Dropped, Failed, Overtaken] {
            assert_eq!(open_after(&[result, result]), 0);
        }
    }
}
