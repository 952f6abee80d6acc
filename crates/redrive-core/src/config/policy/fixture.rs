//! A policy for tests.

use super::*;

/// Returns a policy with these tier delays in seconds, three in-place calls and generous limits.
pub fn policy(tiers: &[u64]) -> Policy {
    let delays: Vec<Duration> = tiers
        .iter()
        .map(|seconds| Duration::from_secs(*seconds))
        .collect();
    Policy {
        name: "orders".to_owned(),
        source: TopicName::new("orders"),
        control: TopicName::new("shop.orders.control"),
        replay: TopicName::new("shop.orders.replay"),
        draining: Vec::new(),
        dead_letters: DeadLetterPolicy::default(),
        tiers: tiers
            .iter()
            .map(|seconds| TopicName::new(&format!("shop.orders.retry.{seconds}s")))
            .collect(),
        outputs: Outputs {
            main: Some(TopicName::new("orders.done")),
            named: Vec::new(),
        },
        identity: IdentityPolicy::default(),
        order: OrderMode::None.into(),
        in_place: InPlace {
            executions: 3,
            base: Duration::from_millis(100),
            cap: Duration::from_secs(2),
            budget: Duration::from_secs(10),
        },
        schedule: RetrySchedule {
            delays,
            last_tier_repeats: 1,
        },
        deadline: Duration::from_secs(24 * 60 * 60),
        handler_timeout: Duration::ZERO,
        concurrency: None,
        adaptive_window: false,
        adaptive_commit_interval: false,
        failure: Default::default(),
        due: None,
        flow: Flow {
            window: 16,
            batch: 0,
            ..Policy::default().flow
        },
        ..Policy::default()
    }
}

/// Like [`policy`], for the consumer group `billing`. Records return through `orders.done`.
pub fn with_consumer(tiers: &[u64]) -> Policy {
    let group = "billing".to_owned();
    let sources = Sources::new(Default::default(), "shop.orders.sources");
    Policy {
        consumer: Some(OwnConsumer::new(group)),
        sources: Some(sources.into()),
        ..policy(tiers)
    }
}

/// A record with the key `k` and these headers.
pub fn failure(value: Option<&str>, headers: &[(&str, &str)]) -> crate::record::Record {
    let header = |(name, value): &(&str, &str)| crate::record::Header {
        name: HeaderName::new(name),
        value: Some((*value).to_owned().into()),
    };
    crate::record::Record {
        offset: crate::record::position::Offset(0),
        timestamp: crate::time::Timestamp::from_millis(1),
        key: value.map(|_| "k".into()),
        value: value.map(|text| text.to_owned().into()),
        headers: headers.iter().map(header).collect(),
        unnamed_headers: 0,
        decoded: None,
    }
}

#[test]
fn lanes_are_named_by_the_largest_unit_that_divides_their_delay() {
    let mut policy = policy(&[5, 60, 90, 7200]);
    policy.draining = vec![Duration::from_secs(86_400)];
    let words: Vec<String> = policy
        .topic_lanes()
        .map(|lane| policy.name_of(lane))
        .collect();
    assert_eq!(
        words,
        [
            "source",
            "control",
            "replay",
            "retry.5s",
            "retry.1m",
            "retry.90s",
            "retry.2h",
            "retry.1d"
        ]
    );
}
