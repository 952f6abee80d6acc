//! Generates and produces the demo's orders, each with its planned failures.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::{Plan, Sender, expected_outcomes};

use crate::found;
use crate::ledger::Report;
use crate::progress::grouped;
use crate::stage::DemoPipeline;

/// How long the producer's queue may take to drain.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// Each run of [`ORDERS`] has this many customers of its own. It is a prime, so that a customer gets
/// orders with different plans.
const CUSTOMERS: u32 = 997;
/// A customer's orders wait behind each other's retries, so a longer run must not give it more.
const ORDERS: u32 = 20_000;

/// All records of one demo.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) records: u32,
    pub(crate) calm: bool,
}

impl Load {
    pub(crate) fn new(records: u32, calm: bool) -> Self {
        Self { records, calm }
    }

    /// Of 100 orders, 5 fail once, 3 fail twice, 1 always fails, and 1 is invalid.
    fn plan(self, order: u32) -> Plan {
        if self.calm {
            return Plan::Succeeds;
        }
        match order % 100 {
            10..15 => Plan::FailsOnce,
            40..43 => Plan::FailsTwice,
            60 => Plan::FailsForEver,
            80 => Plan::Broken,
            _ => Plan::Succeeds,
        }
    }

    /// Whether every customer has a second order, which can overtake a retry.
    pub(crate) const fn repeats_keys(self) -> bool {
        self.records >= 2 * CUSTOMERS
    }

    fn count(self, wanted: impl Fn(Plan) -> bool) -> usize {
        (0..self.records)
            .filter(|order| wanted(self.plan(*order)))
            .count()
    }

    pub(crate) fn send(self, bootstrap: &str, stage: &DemoPipeline) -> Result<()> {
        let sender = Sender::new(found::client(bootstrap).set("linger.ms", "5"))?;
        for order in 0..self.records {
            let customer = order / ORDERS * CUSTOMERS + order % CUSTOMERS;
            let key = format!("customer-{customer}");
            let plan = self.plan(order).word();
            let value = format!(
                r#"{{"order":{order},"customer":"{key}","total":"{}.90","plan":"{plan}"}}"#,
                order % 300
            );
            let id = format!("order-{order:07}");
            let mut headers = OwnedHeaders::new().insert(Header {
                key: "content-type",
                value: Some("application/json"),
            });
            if let Some(name) = &stage.rules.event_id {
                headers = headers.insert(Header {
                    key: name,
                    value: Some(&id),
                });
            }
            let record = BaseRecord::to(stage.source())
                .key(key.as_bytes())
                .payload(value.as_bytes())
                .headers(headers);
            sender
                .send_within(record, FLUSH_TIMEOUT)
                .with_context(|| format!("sending order {order}"))?;
        }
        sender.flush(FLUSH_TIMEOUT)
    }

    /// Describes each count in the ledger's report that differs from the plan.
    pub(crate) fn differences(self, report: &Report) -> Vec<String> {
        let expected = expected_outcomes((0..self.records).map(|order| self.plan(order)));
        let all = usize::try_from(self.records).unwrap_or(usize::MAX);
        let output = expected.get(&None).copied().unwrap_or(0);
        let dead: BTreeMap<String, usize> = expected
            .into_iter()
            .filter_map(|(reason, count)| reason.map(|reason| (reason.to_owned(), count)))
            .collect();
        let mut found = Vec::new();
        let mut compare = |what: &str, planned: usize, counted: usize| {
            if planned != counted {
                found.push(format!(
                    "{what}: `{planned}` were planned, `{counted}` counted"
                ));
            }
        };
        compare("in", all, report.source);
        compare("output", output, report.output);
        for reason in dead.keys().chain(
            report
                .dead
                .keys()
                .filter(|reason| !dead.contains_key(*reason)),
        ) {
            let of = |counts: &BTreeMap<String, usize>| counts.get(reason).copied().unwrap_or(0);
            compare(
                &format!("dead letters `{reason}`"),
                of(&dead),
                of(&report.dead),
            );
        }
        found
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = |wanted: Plan| {
            grouped(u64::try_from(self.count(|plan| plan == wanted)).unwrap_or(u64::MAX))
        };
        if self.calm {
            return f.write_str("none fails");
        }
        let once = counted(Plan::FailsOnce);
        let twice = counted(Plan::FailsTwice);
        let for_ever = counted(Plan::FailsForEver);
        let broken = counted(Plan::Broken);
        write!(
            f,
            "{once} fail once, {twice} twice, {for_ever} for ever, {broken} are broken"
        )
    }
}
