//! Reads from librdkafka's log what its API hides: broken connections, and the producer's epoch.
//!
//! librdkafka repeats a request whose connection broke, and reports only the last response. The first
//! request can still arrive. Kafka's transaction protocol 1 keeps the epoch from one transaction to the
//! next, so a late `EndTxn` then ends a later transaction
//! (<https://issues.apache.org/jira/browse/KAFKA-17754>), and late offsets replace its offsets.

/// The `debug` context with the line of [`acquired_epoch`].
pub(crate) const EPOCH_LOG: &str = "eos";

/// The failures that leave no request of a transaction unanswered. Any other counts, so that a change
/// of librdkafka's wording costs only speed.
const HARMLESS: [&str; 8] = [
    // The connection was not established.
    "in state INIT",
    "in state DOWN",
    "in state TRY_CONNECT",
    "in state CONNECT",
    "in state SSL_HANDSHAKE",
    "in state APIVERSION_QUERY",
    // It has no broker id, and serves only metadata.
    "/bootstrap: ",
    // The idle time is the transaction timeout, less a jitter of at most half of it. The producer is
    // spent after that long anyway.
    "max idle time exceeded",
];

/// A producer id with its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerEpoch {
    id: i64,
    epoch: i16,
}

impl ProducerEpoch {
    /// Whether no other producer has had the transactional id between the two.
    pub(crate) fn directly_follows(self, earlier: Self) -> bool {
        self.id == earlier.id && earlier.epoch.checked_add(1) == Some(self.epoch)
    }
}

/// Recognises the line of `rd_kafka_broker_set_error`.
pub(super) fn is_broken_connection(facility: &str, text: &str) -> bool {
    facility == "FAIL" && !HARMLESS.iter().any(|harmless| text.contains(harmless))
}

/// Parses the line of `rd_kafka_idemp_pid_update`.
pub(super) fn acquired_epoch(text: &str) -> Option<ProducerEpoch> {
    let (_, rest) = text.split_once("Acquired PID{Id:")?;
    let (id, rest) = rest.split_once(",Epoch:")?;
    let (epoch, _) = rest.split_once('}')?;
    Some(ProducerEpoch {
        id: id.parse().ok()?,
        epoch: epoch.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_loss_of_an_established_connection_counts() {
        for (text, is_broken) in [
            (
                "TxnCoordinator/1: Disconnected (after 5ms in state UP)",
                true,
            ),
            (
                "a:1/2: 1 request(s) timed out (after 9ms in state UP)",
                true,
            ),
            ("a:1/2: Disconnected (after 1ms in state AUTH_REQ)", true),
            (
                "a:1/2: Connection refused (after 0ms in state CONNECT)",
                false,
            ),
            ("a:1/bootstrap: Disconnected (after 3ms in state UP)", false),
        ] {
            assert_eq!(is_broken_connection("FAIL", text), is_broken, "{text}");
        }
    }

    #[test]
    fn an_epoch_follows_only_the_one_before_it() {
        let epoch = |pid| acquired_epoch(&format!("[thrd:main]: Acquired PID{{{pid}}}")).unwrap();
        let first = epoch("Id:7,Epoch:1");
        assert!(epoch("Id:7,Epoch:2").directly_follows(first));
        assert!(!epoch("Id:7,Epoch:3").directly_follows(first));
        assert!(!epoch("Id:8,Epoch:2").directly_follows(first));
    }
}
