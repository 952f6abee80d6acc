//! The workloads of the main job. Each differs from [`BASE`] in one factor.

use std::fmt;
use std::time::Duration;

use anyhow::Result;
use redrive_testkit::random::{Random, mix};

use crate::planned::{Plan, Planned};
use crate::stage::PARTITIONS;

const KEYS: u32 = 100_000;

/// The hottest key then has 1% of the records.
const ZIPF_EXPONENT: f64 = 0.7;

pub(super) const BASE: Case = Case {
    latency: Duration::from_millis(20),
    keys: Keys::Uniform,
    failing_percent: 2,
    partitions: PARTITIONS,
    is_distant: false,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Case {
    /// The mean time of a call.
    pub(super) latency: Duration,
    keys: Keys,
    /// These records fail their first call.
    failing_percent: u64,
    pub(super) partitions: i32,
    /// Whether the programs reach the broker through a delaying proxy.
    pub(super) is_distant: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    Uniform,
    Zipf,
}

impl Case {
    /// The base case comes first.
    pub(super) fn all() -> Vec<Self> {
        let mut all = vec![BASE];
        all.extend([0, 5, 200].map(|millis| Self {
            latency: Duration::from_millis(millis),
            ..BASE
        }));
        all.push(Self {
            keys: Keys::Zipf,
            ..BASE
        });
        all.extend([0, 20].map(|failing_percent| Self {
            failing_percent,
            ..BASE
        }));
        all.extend([1, 60].map(|partitions| Self { partitions, ..BASE }));
        all.push(Self {
            is_distant: true,
            ..BASE
        });
        all
    }

    /// The least ratio of redrive's throughput to that of the best peer.
    pub(super) fn target_beside_peers(&self) -> Option<f64> {
        match (self.latency.as_millis(), self.failing_percent) {
            _ if *self == BASE => Some(2.5),
            (0, _) => Some(1.3),
            (200, _) => Some(1.5),
            (_, 20) => Some(2.0),
            _ => None,
        }
    }

    pub(super) fn fails(&self, number: u32) -> bool {
        mix(number.into()) % 100 < self.failing_percent
    }

    /// Draws the keys with a fixed seed, from the table of their cumulative weights.
    pub(super) fn plan(&self, records: u32) -> Result<Plan> {
        let exponent = match self.keys {
            Keys::Uniform => 0.0,
            Keys::Zipf => ZIPF_EXPONENT,
        };
        let mut total = 0.0;
        let cumulative = Vec::from_iter((1..=KEYS).map(|rank| {
            total += f64::from(rank).powf(-exponent);
            total
        }));
        let mut random = Random::new(1);
        let draw = |_| {
            let uniform = f64::from(u32::try_from(random.next() >> 32)?) / f64::from(u32::MAX);
            let key = cumulative.partition_point(|weight| *weight < uniform * total);
            Ok(Planned::fast(key.try_into()?))
        };
        (0..records).map(draw).collect()
    }
}

/// Names the factor that differs from the base case.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.latency != BASE.latency {
            write!(f, "calls of {} ms", self.latency.as_millis())
        } else if self.keys != BASE.keys {
            f.write_str("Zipf keys")
        } else if self.failing_percent != BASE.failing_percent {
            write!(f, "failures {}%", self.failing_percent)
        } else if self.partitions != BASE.partitions {
            write!(f, "partitions {}", self.partitions)
        } else if self.is_distant {
            f.write_str("distant broker")
        } else {
            f.write_str("base")
        }
    }
}
