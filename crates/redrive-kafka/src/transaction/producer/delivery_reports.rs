//! Collects a producer's delivery reports.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::producer::{DeliveryResult, ProducerContext};

use super::connections::{self, ProducerEpoch};
use crate::client::cause::{is_cancelled_login, is_login_error};
use crate::client::{log, rebootstrap, statistics};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::is_held_key;
use redrive_core::worker::event::RecordDefect;
use redrive_telemetry::Telemetry;
use redrive_telemetry::event::client_sampled;

/// The partition and offset of each record of a transaction that is delivered, by index.
pub(crate) type Deliveries = Vec<Option<(Partition, Offset)>>;

/// A record that was not delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryFailure {
    /// The record's index in the transaction.
    pub(crate) index: usize,
    pub(crate) code: RDKafkaErrorCode,
}

/// The delivery reports of one producer. librdkafka's thread writes them, and the transactor reads
/// them.
#[derive(Debug, Default)]
pub(super) struct DeliveryReports {
    reports: Mutex<Reports>,
    /// Where the client's statistics go, and under which name.
    pub(super) sampled: OnceLock<(Arc<Telemetry>, &'static str)>,
}

#[derive(Debug, Default)]
struct Reports {
    failure: Option<DeliveryFailure>,
    /// All records that were rejected as too large or invalid.
    refused: Vec<DeliveryFailure>,
    /// The topics that the coordinator refused to add to the transaction.
    not_added: Vec<String>,
    /// The index and offset of each held record, and of any record with a negative offset.
    stored: Vec<(usize, Offset)>,
    /// `None` until a transaction begins.
    placed: Option<Deliveries>,
    /// Whether a connection has broken since the transaction began.
    has_broken_connection: bool,
    epoch: Option<ProducerEpoch>,
    authentication: Option<String>,
}

impl DeliveryReports {
    pub(super) fn reset(&self) {
        let mut reports = self.lock();
        reports.failure = None;
        reports.refused.clear();
        reports.not_added.clear();
        reports.stored.clear();
        reports.placed.get_or_insert_default().clear();
        reports.has_broken_connection = false;
    }

    pub(super) fn placed(&self) -> Vec<Option<Partition>> {
        let reports = self.lock();
        let deliveries = reports.placed.iter().flatten();
        deliveries
            .map(|delivery| delivery.map(|(partition, _)| partition))
            .collect()
    }

    pub(super) fn deliveries(&self) -> Deliveries {
        self.lock().placed.clone().unwrap_or_default()
    }

    pub(super) fn first_delivery(&self) -> Option<(Partition, Offset)> {
        *self.lock().placed.as_ref()?.first()?
    }

    pub(super) fn has_broken_connection(&self) -> bool {
        self.lock().has_broken_connection
    }

    pub(super) fn epoch(&self) -> Option<ProducerEpoch> {
        self.lock().epoch
    }

    pub(super) fn failure(&self) -> Option<DeliveryFailure> {
        self.lock().failure
    }

    /// Returns the sorted indexes of the records that were rejected with `code`.
    pub(super) fn refused(&self, code: RDKafkaErrorCode) -> Vec<usize> {
        let reports = self.lock();
        let mut places: Vec<usize> = reports
            .refused
            .iter()
            .filter(|failure| failure.code == code)
            .map(|failure| failure.index)
            .collect();
        places.sort_unstable();
        places
    }

    /// Returns the topics that caused the coordinator to reject `AddPartitionsToTxn`.
    pub(super) fn not_added(&self) -> Vec<String> {
        self.lock().not_added.clone()
    }

    pub(super) fn take_stored(&self) -> Vec<(usize, Offset)> {
        let stored = std::mem::take(&mut self.lock().stored);
        // A duplicate batch may be acknowledged at offset -1, and librdkafka counts on from there.
        if stored.iter().all(|(_, offset)| offset.0 >= 0) {
            stored
        } else {
            Vec::new()
        }
    }

    pub(super) fn authentication_failure(&self) -> Option<String> {
        self.lock().authentication.clone()
    }

    /// Ignores poisoning, since no update under the lock can be left half done.
    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ranks errors by how specific they are: record errors, then topic errors, then timeouts and
/// purges.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "librdkafka adds error codes over time"
)]
fn weight(code: RDKafkaErrorCode) -> u8 {
    match code {
        _ if record_defect(code).is_some() => 3,
        RDKafkaErrorCode::PurgeQueue | RDKafkaErrorCode::PurgeInflight => 0,
        RDKafkaErrorCode::MessageTimedOut => 1,
        _ => 2,
    }
}

/// Returns the record defect that an error indicates, if any.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "librdkafka adds error codes; only these concern a record"
)]
pub(crate) fn record_defect(code: RDKafkaErrorCode) -> Option<RecordDefect> {
    match code {
        // Protocol errors 10, 18 and 4. librdkafka's local limit also uses the first. The broker
        // checks the batch, so all its records get the same error.
        RDKafkaErrorCode::MessageSizeTooLarge
        | RDKafkaErrorCode::MessageBatchTooLarge
        | RDKafkaErrorCode::InvalidMessageSize => Some(RecordDefect::TooLarge),
        // Protocol errors 87 and 32. If the broker names the record, the rest of its batch gets
        // another code (KIP-467).
        RDKafkaErrorCode::InvalidRecord | RDKafkaErrorCode::InvalidTimestamp => {
            Some(RecordDefect::Invalid)
        }
        _ => None,
    }
}

/// Parses the topic that the coordinator rejected from a log line of
/// `rd_kafka_txn_handle_AddPartitionsToTxn`.
///
/// One rejected topic fails the whole request, and the other topics' records time out. Only the log
/// names the topic; librdkafka's errors do not.
fn refused_topic<'text>(facility: &str, text: &'text str) -> Option<&'text str> {
    if facility != "ADDPARTS" {
        return None;
    }
    let (_, reports) = text.split_once("Failed to add partition \"")?;
    let (topic, why) = reports.split_once('"')?;
    let innocent = "Operation not attempted";
    (!why.contains(innocent)).then_some(topic)
}

impl ClientContext for DeliveryReports {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        if let Some(topic) = refused_topic(facility, text) {
            self.lock().not_added.push(topic.to_owned());
        }
        if connections::is_broken_connection(facility, text) {
            self.lock().has_broken_connection = true;
        }
        if let Some(epoch) = connections::acquired_epoch(text) {
            self.lock().epoch = Some(epoch);
        }
        log::forward!("producer", level, facility, text);
    }

    fn stats_raw(&self, json: &[u8]) {
        if let Some((telemetry, client)) = self.sampled.get()
            && let Some(sample) = statistics::read(client, json)
        {
            client_sampled(telemetry, &sample);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        rebootstrap::on_error(&error);
        tracing::debug!(client = "producer", %error, "{reason}");
        if error.rdkafka_error_code().is_some_and(is_login_error) && !is_cancelled_login(reason) {
            self.lock().authentication = Some(reason.to_owned());
        }
    }
}

impl ProducerContext for DeliveryReports {
    /// The record's index in its transaction.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, index: usize) {
        if let Ok(record) = result
            && (record.offset() < 0
                || record.key().is_some_and(is_held_key) && record.payload_len() > 0)
        {
            self.lock().stored.push((index, Offset(record.offset())));
        }
        if let Ok(record) = result
            && let Some(placed) = &mut self.lock().placed
        {
            placed.resize(placed.len().max(index.saturating_add(1)), None);
            if let Some(place) = placed.get_mut(index) {
                *place = Some((Partition(record.partition()), Offset(record.offset())));
            }
        }
        if let Err((error, _)) = result {
            let code = error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Fail);
            let mut reports = self.lock();
            if record_defect(code).is_some() {
                reports.refused.push(DeliveryFailure { index, code });
            }
            if reports
                .failure
                .is_none_or(|known| weight(code) > weight(known.code))
            {
                reports.failure = Some(DeliveryFailure { index, code });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hears(ledger: &DeliveryReports, facility: &str, text: &str) {
        ledger.log(RDKafkaLogLevel::Error, facility, text);
    }

    #[test]
    fn a_login_that_the_client_cancelled_is_no_authentication_failure() {
        for (error, is_failure) in [
            ("Local: Broker transport failure", false),
            ("Broker: Unsupported SASL mechanism", true),
        ] {
            let reports = DeliveryReports::default();
            reports.error(
                KafkaError::Global(RDKafkaErrorCode::Authentication),
                &format!("TxnCoordinator: SASL PLAIN mechanism handshake failed: {error}"),
            );
            assert_eq!(
                reports.lock().authentication.is_some(),
                is_failure,
                "{error}"
            );
        }
    }

    #[test]
    fn only_the_topic_that_the_coordinator_rejected_is_recorded() {
        let ledger = DeliveryReports::default();
        hears(
            &ledger,
            "ADDPARTS",
            "[thrd:main]: TxnCoordinator/1: Failed to add partition \"out\" [0] to transaction: Broker: Operation not attempted",
        );
        hears(
            &ledger,
            "ADDPARTS",
            "[thrd:main]: TxnCoordinator/1: Failed to add partition \"tier.5s\" [2] to transaction: Broker: Topic authorization failed",
        );
        hears(
            &ledger,
            "FAIL",
            "[thrd:main]: Failed to add partition \"x\" [2] to transaction: what else says so",
        );
        assert_eq!(ledger.not_added(), ["tier.5s"]);
        ledger.reset();
        assert!(
            ledger.not_added().is_empty(),
            "a reset clears the rejected topics"
        );
    }
}
