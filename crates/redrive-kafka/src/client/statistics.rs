//! Extracts a few metrics from librdkafka's statistics.
//!
//! librdkafka writes about 700 bytes of JSON per known partition
//! (<https://github.com/confluentinc/librdkafka/blob/master/STATISTICS.md>), and `rdkafka`'s type
//! would keep all of it. Lag is not taken from here, because it is stale for a partition that is
//! not fetched.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use redrive_telemetry::event::{ClientSampled, RoundTrips};

/// Parses the statistics of `client`. Returns `None` if they are malformed.
pub(crate) fn read(client: &'static str, json: &[u8]) -> Option<ClientSampled> {
    let stats: Statistics<'_> = serde_json::from_slice(json)
        .inspect_err(
            |error| tracing::debug!(client, %error, "the client's statistics cannot be read"),
        )
        .ok()?;
    let fetched = || {
        stats
            .topics
            .values()
            .flat_map(|topic| topic.partitions.values())
    };
    Some(ClientSampled {
        client,
        records: fetched()
            .map(|queue| queue.fetchq_cnt)
            .fold(stats.msg_cnt, i64::saturating_add),
        bytes: fetched()
            .map(|queue| queue.fetchq_size)
            .fold(stats.msg_size, i64::saturating_add),
        requests: stats
            .brokers
            .values()
            .map(|broker| broker.outbuf_cnt + broker.waitresp_cnt)
            .sum(),
        round_trips: stats
            .brokers
            .values()
            .filter_map(Broker::round_trips)
            .collect(),
    })
}

#[derive(Deserialize)]
struct Statistics<'a> {
    msg_cnt: i64,
    msg_size: i64,
    #[serde(borrow)]
    brokers: BTreeMap<&'a str, Broker<'a>>,
    topics: BTreeMap<&'a str, Topic>,
}

#[derive(Deserialize)]
struct Broker<'a> {
    nodeid: i32,
    source: &'a str,
    outbuf_cnt: i64,
    waitresp_cnt: i64,
    rtt: Window,
}

impl Broker<'_> {
    /// Returns `None` for a bootstrap address.
    fn round_trips(&self) -> Option<RoundTrips> {
        let broker = match (self.source, self.nodeid) {
            ("logical", _) => "coordinator".to_owned(),
            (_, id @ 0..) => id.to_string(),
            _ => return None,
        };
        Some(RoundTrips {
            broker,
            count: self.rtt.cnt,
            took: Duration::from_micros(self.rtt.sum),
        })
    }
}

/// Totals since the previous statistics.
#[derive(Deserialize)]
struct Window {
    sum: u64,
    cnt: u64,
}

#[derive(Deserialize)]
struct Topic {
    partitions: BTreeMap<i32, Queue>,
}

#[derive(Deserialize)]
struct Queue {
    fetchq_cnt: i64,
    fetchq_size: i64,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn queues_are_summed_and_round_trips_are_reported_per_broker() {
        let broker = |source, id| {
            let rtt = json!({ "sum": 6000, "cnt": 3 });
            json!({ "source": source, "nodeid": id, "outbuf_cnt": 1, "waitresp_cnt": 2, "rtt": rtt })
        };
        let queue = json!({ "fetchq_cnt": 10, "fetchq_size": 500 });
        let stats = json!({
            "msg_cnt": 1,
            "msg_size": 7,
            "brokers": { "a": broker("configured", -1), "b": broker("learned", 0), "c": broker("logical", -1) },
            "topics": { "t": { "partitions": { "0": queue, "-1": queue } } },
        });
        let sample = read("source", stats.to_string().as_bytes()).unwrap();
        assert_eq!(
            (sample.records, sample.bytes, sample.requests),
            (21, 1007, 9)
        );
        let trips = |to: &str| RoundTrips {
            broker: to.to_owned(),
            count: 3,
            took: Duration::from_millis(6),
        };
        assert_eq!(sample.round_trips, [trips("0"), trips("coordinator")]);
    }
}
