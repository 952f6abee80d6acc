use super::*;
use crate::admin::plan::PlanVerdict;
use redrive_core::record::position::TopicName;
use redrive_topology::environment::Process;

type Settings<'a> = &'a [(&'a str, &'a str)];

const SOURCE: &str = "source = 'orders'";
const NO_ACLS: Settings<'_> = &[("authorizer.class.name", "")];
const FOREVER: Settings<'_> = &[(RETENTION_MS, "-1"), (MIN_ISR, "2")];
const TIER: &str = "shop.p.retry.5s";
const DLQ: &str = "shop.p.dlq";

fn settings(list: Settings<'_>) -> BrokerSettings {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    list.iter().map(owned).collect()
}

fn source(replicas: usize, config: Settings<'_>) -> TopicDescriptions {
    let source = TopicDescription::Present {
        partitions: 1,
        replicas,
        config: settings(config),
    };
    BTreeMap::from([(TopicName::new("orders"), source)])
}

fn planned(keys: &str, found: &TopicDescriptions, broker: Settings<'_>) -> TopicPlan {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'k:1'\n[pipeline.p]\nstart = 'earliest'\n\
         retry.tiers = ['5s']\nhandler.passthrough = {{}}\n{keys}"
    );
    let topology = Topology::compile(&text, "f", &Process).unwrap();
    plan(&topology, &Drained::default(), found, &settings(broker))
}

fn created(mut plan: TopicPlan, topic: &str) -> NewTopicSpec {
    new_topic(&mut plan, topic).unwrap().clone()
}

/// The topics as they are created for a source without any settings, beside a safe source.
fn deployed(keys: &str, replicas: usize) -> TopicDescriptions {
    let mut found = source(3, FOREVER);
    for step in planned(keys, &source(1, &[]), &[]).steps {
        if let TopicAction::Create(new) = step.change {
            let topic = TopicDescription::Present {
                partitions: new.partitions,
                replicas,
                config: new.config,
            };
            found.insert(TopicName::new(&step.topic), topic);
        }
    }
    found
}

fn raised(plan: &TopicPlan, topic: &str, setting: &str) -> Option<i64> {
    let mut raises = plan.raises().iter();
    let raise = raises.find(|raise| raise.topic == topic && raise.setting == setting);
    raise.map(|raise| raise.to)
}

#[test]
fn new_topics_get_the_replicas_of_the_source() {
    for topic in [TIER, DLQ, "shop.p.state", "shop.p.cases", "shop.audit"] {
        let new = created(planned(SOURCE, &source(3, FOREVER), &[]), topic);
        assert_eq!(
            (new.replication, new.config[MIN_ISR].as_str()),
            (Some(3), "2"),
            "{topic}"
        );
    }
}

#[test]
fn safer_broker_defaults_and_written_settings_win_over_the_source() {
    let safer = [("default.replication.factor", "5"), (MIN_ISR, "3")];
    for (key, broker, replication) in [
        ("", &safer[..], None),
        ("topics.replication = 1", &[][..], Some(1)),
        (
            "topics = { replication = 'broker', min-isr = 'broker' }",
            &[][..],
            None,
        ),
    ] {
        let plan = planned(&format!("{SOURCE}\n{key}"), &source(3, FOREVER), broker);
        let new = created(plan, DLQ);
        assert_eq!(
            (new.replication, new.config.get(MIN_ISR)),
            (replication, None),
            "{key}"
        );
    }
}

#[test]
fn min_isr_of_an_existing_topic_is_raised_but_never_above_its_replicas() {
    let plan = planned(SOURCE, &deployed(SOURCE, 3), &[]);
    assert_eq!(raised(&plan, DLQ, MIN_ISR), Some(2));

    let plan = planned(SOURCE, &deployed(SOURCE, 1), &[]);
    assert_eq!(plan.verdict(), PlanVerdict::Nothing);
    let mut risks = plan.risks().iter();
    assert!(risks.any(|risk| risk.topic == DLQ && risk.text.contains("the source has 3")));
}

#[test]
fn waiting_records_are_kept_as_long_as_in_the_source() {
    for (config, millis) in [
        ((RETENTION_MS, "1000"), "604805000"),
        ((RETENTION_MS, "2592000000"), "2592000000"),
        ((RETENTION_MS, "-1"), "-1"),
        (("cleanup.policy", "compact"), "-1"),
    ] {
        let plan = planned(SOURCE, &source(1, &[config]), NO_ACLS);
        assert_eq!(created(plan.clone(), TIER).config[RETENTION_MS], millis);
        assert_eq!(created(plan, DLQ).config[RETENTION_MS], "-1");
    }
}

#[test]
fn an_existing_retention_is_raised_only_where_workers_can_surely_trim() {
    let keys = "sources = ['orders']";
    let found = deployed(keys, 3);
    for topic in [TIER, DLQ, "shop.p.cases", "shop.p.replay", "shop.p.input"] {
        assert_eq!(
            raised(&planned(keys, &found, NO_ACLS), topic, RETENTION_MS),
            Some(-1)
        );

        let plan = planned(keys, &found, &[("authorizer.class.name", "Standard")]);
        assert_eq!(raised(&plan, topic, RETENTION_MS), None);
        let mut warnings = plan.warnings().iter();
        assert!(warnings.any(|warning| warning.topic == topic && warning.text.contains("Delete")));
    }
}

#[test]
fn a_written_retention_is_a_hard_limit() {
    let keys = format!("{SOURCE}\ntopics.tier-retention = '1d'\ndead-letter.retention = '14d'");
    let plan = planned(&keys, &deployed(&keys, 3), NO_ACLS);
    assert!(plan.raises().iter().all(|raise| raise.setting == MIN_ISR));
}

#[test]
fn an_input_topic_follows_a_limited_source_even_without_trimming() {
    let month = source(1, &[(RETENTION_MS, "2592000000")]);
    for (key, millis) in [
        ("", "2592000000"),
        (
            "topics.config.input.'retention.ms' = 900000000",
            "900000000",
        ),
    ] {
        let plan = planned(&format!("sources = ['orders']\n{key}"), &month, &[]);
        assert_eq!(created(plan, "shop.p.input").config[RETENTION_MS], millis);
    }
}

#[test]
fn a_retention_below_that_of_the_topology_is_raised_before_workers_start() {
    let found = deployed(&format!("{SOURCE}\ndead-letter.retention = '1m'"), 3);
    let plan = planned(SOURCE, &found, &[]);
    assert_eq!(raised(&plan, DLQ, RETENTION_MS), Some(1_209_600_000));
    assert_eq!(plan.verdict(), PlanVerdict::Changes);
    assert!(!plan.only_grows());
}

#[test]
fn a_limit_that_an_unlimited_topic_does_not_enforce_is_reported() {
    let found = deployed(&format!("{SOURCE}\ntopics.config.'retention.ms' = -1"), 3);
    let plan = planned(
        &format!("{SOURCE}\ndead-letter.retention = '1m'"),
        &found,
        &[],
    );
    let mut risks = plan.risks().iter();
    assert!(risks.any(|risk| risk.topic == DLQ && risk.text.contains("set it to 60000")));
}
