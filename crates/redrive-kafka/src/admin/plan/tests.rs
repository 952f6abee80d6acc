use super::*;
use crate::fixture;
use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::{
    Equal, Latest, OrderMode, Source, TombstoneVersion, VersionSource,
};
use redrive_core::record::HeaderName;

fn config(settings: &[(&str, &str)]) -> BTreeMap<String, String> {
    settings
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

fn foreign_topic(partitions: usize) -> TopicDescription {
    TopicDescription::Present {
        partitions,
        replicas: 3,
        config: config(&[("max.message.bytes", "1000")]),
    }
}

/// The fixture's topics as redrive would create them for a source with three partitions.
fn as_planned() -> BTreeMap<TopicName, TopicDescription> {
    let mut found = BTreeMap::from([
        (TopicName::new("p.in"), foreign_topic(3)),
        (TopicName::new("p.out"), foreign_topic(12)),
    ]);
    found.extend(created_by(plan(&found)));
    found
}

fn created_by(plan: TopicPlan) -> BTreeMap<TopicName, TopicDescription> {
    let mut found = BTreeMap::new();
    for step in plan.steps {
        if let TopicAction::Create(NewTopicSpec {
            partitions, config, ..
        }) = step.change
        {
            found.insert(
                TopicName::new(&step.topic),
                TopicDescription::Present {
                    partitions,
                    replicas: 3,
                    config,
                },
            );
        }
    }
    found
}

fn plan(found: &BTreeMap<TopicName, TopicDescription>) -> TopicPlan {
    TopicPlan::of(
        &fixture::topology("unused", fixture::pipeline("p")),
        &Drained::default(),
        found,
    )
}

fn change_of(topic: &str, found: &BTreeMap<TopicName, TopicDescription>) -> TopicAction {
    plan(found)
        .steps
        .into_iter()
        .find(|step| step.topic == topic)
        .unwrap()
        .change
}

/// Returns the problems that are reported after one setting of a topic is changed.
fn problems_with(topic: &str, name: &str, value: &str) -> Vec<String> {
    let mut found = as_planned();
    let Some(TopicDescription::Present { config, .. }) = found.get_mut(&TopicName::new(topic))
    else {
        panic!("{topic} is not planned");
    };
    config.insert(name.to_owned(), value.to_owned());
    match change_of(topic, &found) {
        TopicAction::Refuse(problems) => problems.into_iter().map(|problem| problem.text).collect(),
        TopicAction::Keep { .. } => Vec::new(),
        other @ (TopicAction::Create(_)
        | TopicAction::Grow { .. }
        | TopicAction::Hold { .. }
        | TopicAction::Drain { .. }) => {
            panic!("{other:?}")
        }
    }
}

#[test]
fn missing_topics_of_our_own_are_created_like_their_source() {
    let found = BTreeMap::from([
        (TopicName::new("p.in"), foreign_topic(3)),
        (TopicName::new("p.out"), foreign_topic(12)),
    ]);

    let TopicAction::Create(tier) = change_of("t.p.retry.5s", &found) else {
        panic!()
    };
    assert_eq!(tier.partitions, 3);
    assert_eq!(
        tier.config,
        config(&[
            ("cleanup.policy", "delete"),
            ("max.message.bytes", "66536"),
            ("message.timestamp.type", "CreateTime"),
            ("retention.bytes", "-1"),
            ("retention.ms", "604800000"),
        ])
    );
    let TopicAction::Create(state) = change_of("t.p.state", &found) else {
        panic!()
    };
    assert_eq!(state.config.get("cleanup.policy").unwrap(), "compact");
    assert_eq!(state.config.get("retention.ms"), None);
    assert_eq!(plan(&found).verdict(), PlanVerdict::Changes);
}

#[test]
fn topics_created_by_redrive_are_kept() {
    let plan = plan(&as_planned());
    assert_eq!(plan.verdict(), PlanVerdict::Nothing);
    assert_eq!(plan.warnings(), []);
}

#[test]
fn a_missing_source_or_output_is_refused_and_nothing_is_made_for_a_missing_source() {
    let mut found = as_planned();
    found.insert(TopicName::new("p.out"), TopicDescription::Missing);
    assert!(matches!(change_of("p.out", &found), TopicAction::Refuse(_)));

    let nothing = BTreeMap::new();
    let refused = |step: &PlannedChange| {
        matches!(step.change, TopicAction::Refuse(_)) || step.pipeline.is_empty()
    };
    assert!(plan(&nothing).steps.iter().all(refused));
    assert_eq!(plan(&nothing).verdict(), PlanVerdict::Refused);
}

#[test]
fn a_missing_stale_output_is_refused_and_one_that_is_there_is_kept() {
    let mut pipeline = fixture::pipeline("p");
    pipeline.policy.order.mode = OrderMode::Latest(Latest {
        version: VersionSource::Fields(vec![Source::Header(HeaderName::from_static("rev"))]),
        equal: Equal::Conflict,
        tombstone: TombstoneVersion::DeadLetter,
        retrying: Default::default(),
        stale_output: Some(TopicName::new("p.stale")),
    });
    let topology = fixture::topology("unused", pipeline);
    let mut found = as_planned();
    let change = |found: &BTreeMap<TopicName, TopicDescription>| {
        let steps = TopicPlan::of(&topology, &Drained::default(), found).steps;
        steps
            .into_iter()
            .find(|step| step.role == "stale-output")
            .unwrap()
            .change
    };
    let TopicAction::Refuse(problems) = change(&found) else {
        panic!()
    };
    assert_eq!(problems[0].text, "the stale-output topic does not exist");

    found.insert(TopicName::new("p.stale"), foreign_topic(7));
    assert_eq!(change(&found), TopicAction::Keep { partitions: 7 });
}

#[test]
fn topics_grow_with_the_source_and_a_smaller_source_is_refused() {
    let mut found = as_planned();
    found.insert(TopicName::new("p.in"), foreign_topic(5));
    assert_eq!(
        change_of("t.p.dlq", &found),
        TopicAction::Grow { from: 3, to: 5 }
    );

    found.insert(TopicName::new("p.in"), foreign_topic(2));
    assert!(matches!(
        change_of("t.p.dlq", &found),
        TopicAction::Refuse(_)
    ));
}

#[test]
fn settings_that_would_lose_records_are_refused() {
    for (topic, name, value) in [
        ("t.p.retry.5s", "cleanup.policy", "compact"),
        ("t.p.retry.5s", "cleanup.policy", "compact,delete"),
        ("t.p.retry.5s", "retention.ms", "604799999"),
        ("t.p.retry.5s", "retention.bytes", "1000000"),
        ("t.p.retry.5s", "message.timestamp.type", "LogAppendTime"),
        ("t.p.dlq", "retention.ms", "604800000"),
        ("t.p.state", "cleanup.policy", "delete"),
        ("t.p.cases", "cleanup.policy", "compact"),
        ("t.p.cases", "retention.ms", "3628799999"),
        ("t.p.control", "cleanup.policy", "compact"),
    ] {
        let problems = problems_with(topic, name, value);
        assert_eq!(problems.len(), 1, "{topic} {name}={value}: {problems:?}");
        assert!(
            problems[0].contains(name) && problems[0].contains(value),
            "{problems:?}"
        );
    }
}

#[test]
fn a_higher_limit_of_the_source_raises_the_topics_that_hold_its_records() {
    let mut found = as_planned();
    let config = config(&[("max.message.bytes", "1001")]);
    found.insert(
        TopicName::new("p.in"),
        TopicDescription::Present {
            partitions: 3,
            replicas: 3,
            config,
        },
    );
    let plan = plan(&found);
    assert_eq!(
        (plan.verdict(), plan.only_grows()),
        (PlanVerdict::Changes, true),
        "`run` starts"
    );
    assert!(
        plan.raises()
            .iter()
            .all(|raise| (raise.from, raise.to) == (66_536, 66_537))
    );
    let raised = |topic: &str| plan.raises().iter().any(|raise| raise.topic == topic);
    assert_eq!(
        [
            "t.p.retry.5s",
            "t.p.dlq",
            "t.p.state",
            "t.p.control",
            "p.out"
        ]
        .map(raised),
        [true, true, true, false, false]
    );
}

#[test]
fn settings_that_keep_more_than_needed_are_kept() {
    for (topic, name, value) in [
        ("t.p.retry.5s", "retention.ms", "-1"),
        ("t.p.retry.5s", "retention.ms", "604800001"),
        ("t.p.retry.5s", "max.message.bytes", "2000000"),
        ("t.p.state", "retention.ms", "1"),
    ] {
        assert_eq!(
            problems_with(topic, name, value),
            [""; 0],
            "{topic} {name}={value}"
        );
    }
}

#[test]
fn fewer_than_three_replicas_are_warned_of() {
    let mut found = as_planned();
    let Some(TopicDescription::Present { replicas, .. }) =
        found.get_mut(&TopicName::new("t.p.dlq"))
    else {
        panic!()
    };
    *replicas = 2;
    let plan = plan(&found);
    assert_eq!(plan.verdict(), PlanVerdict::Nothing);
    assert_eq!(
        plan.warnings()
            .iter()
            .map(|warning| warning.topic.as_str())
            .collect::<Vec<_>>(),
        ["t.p.dlq"]
    );
}

#[test]
fn the_warning_for_an_output_with_one_replica_names_the_risk_to_transactions() {
    let warning = |topic: &str, count| {
        let mut found = as_planned();
        if let Some(TopicDescription::Present { replicas, .. }) =
            found.get_mut(&TopicName::new(topic))
        {
            *replicas = count;
        }
        plan(&found).warnings.remove(0).text
    };
    assert!(warning("p.out", 1).contains("Kafka skips its transaction markers"));
    for (topic, count) in [("p.out", 2), ("p.in", 1)] {
        assert_eq!(
            warning(topic, count),
            format!("replication factor is {count}; 3 is recommended for production")
        );
    }
}

#[test]
fn an_unauthorized_topic_is_refused() {
    let mut found = as_planned();
    found.insert(
        TopicName::new("t.p.dlq"),
        TopicDescription::Hidden {
            detail: "not allowed".to_owned(),
        },
    );
    let TopicAction::Refuse(problems) = change_of("t.p.dlq", &found) else {
        panic!()
    };
    assert!(problems[0].text.contains("not allowed"));
}

#[test]
fn a_new_state_topic_expires_tombstones_and_an_existing_one_need_not() {
    let state = TopicName::new("t.p.state");
    for existing in [None, Some("-1"), Some("604800000")] {
        let mut found = as_planned();
        let before = plan(&found).verdict();
        let Some(TopicDescription::Present { config, .. }) = found.get_mut(&state) else {
            panic!()
        };
        let planned = config.remove("delete.retention.ms");
        assert_eq!(planned.as_deref(), Some("86400000"));
        config.extend(existing.map(|millis| ("delete.retention.ms".to_owned(), millis.to_owned())));
        let after = plan(&found);
        assert_eq!(after.verdict(), before);
        assert_eq!(after.warnings, []);
    }
}

#[test]
fn a_state_topic_that_is_compacted_late_is_warned_of() {
    let mut found = as_planned();
    assert_eq!(plan(&found).warnings, []);
    for topic in ["t.p.state", "t.p.dlq"] {
        let Some(TopicDescription::Present { config, .. }) = found.get_mut(&TopicName::new(topic))
        else {
            panic!()
        };
        config.insert("segment.ms".to_owned(), "604800000".to_owned());
    }
    let warnings = plan(&found).warnings;
    assert!(
        matches!(&warnings[..], [only] if only.topic == "t.p.state" && only.text.contains("`segment.ms`"))
    );
}

#[test]
fn a_source_with_append_times_is_a_warning_only_with_content_ids() {
    let warns = |default_id, timestamps| {
        let mut pipeline = fixture::pipeline("p");
        pipeline.policy.default_id = default_id;
        let source = TopicDescription::Present {
            partitions: 3,
            replicas: 3,
            config: config(&[(TIMESTAMP_TYPE, timestamps)]),
        };
        let found = BTreeMap::from([(pipeline.source.clone(), source)]);
        let topology = fixture::topology("unused", pipeline);
        let plan = TopicPlan::of(&topology, &Drained::default(), &found);
        plan.warnings
            .iter()
            .any(|warning| warning.text.contains("content ids"))
    };
    let scope = "t.p".to_owned();
    let content = DefaultId::Content {
        scope,
        ignored: Vec::new(),
    };
    assert!(warns(content.clone(), "LogAppendTime"));
    assert!(!warns(content, "CreateTime"));
    assert!(!warns(DefaultId::Origin, "LogAppendTime"));
}

fn sources_plan(keys: &str, found: &BTreeMap<TopicName, TopicDescription>) -> TopicPlan {
    let text = format!(
        "edition = 2\napp = 't'\nkafka.bootstrap = 'k:1'\n[pipeline.p]\nsources = ['db.*', 'gone']\n\
         start = 'latest'\nhandler.passthrough = {{}}\nretry.tiers = ['5s']\n{keys}"
    );
    let topology = Topology::compile(&text, "t", &redrive_topology::environment::Process);
    TopicPlan::of(&topology.unwrap(), &Drained::default(), found)
}

/// The plan for a pipeline with `sources` and these keys, after one for two partitions was applied.
fn plan_with_sources(keys: &str, source_limit: usize) -> TopicPlan {
    let mut found = BTreeMap::from([
        (TopicName::new("db.a"), foreign_topic(7)),
        (TopicName::new("gone"), TopicDescription::Missing),
    ]);
    found.extend(created_by(sources_plan("topics.partitions = 2", &found)));
    found.insert(
        TopicName::new("db.b"),
        TopicDescription::sized(1, source_limit),
    );
    sources_plan(keys, &found)
}

#[test]
fn a_missing_source_is_only_a_warning() {
    let plan = plan_with_sources("topics.partitions = 2", 1000);
    assert_eq!(plan.verdict(), PlanVerdict::Nothing);
    assert_eq!(
        Vec::from_iter(plan.sources.iter().map(|source| source.partitions)),
        [7, 1]
    );
    assert_eq!(
        Vec::from_iter(plan.warnings.iter().map(|warning| &warning.topic)),
        ["gone"]
    );
}

#[test]
fn a_larger_source_raises_the_input_topic_and_those_that_follow_it() {
    let plan = plan_with_sources("topics.partitions = 2", 5000);
    let limit = |topic| {
        plan.raises
            .iter()
            .find(|raise| raise.topic == topic)
            .unwrap()
            .to
    };
    assert_eq!(
        usize::try_from(limit("t.p.input")),
        Ok(5000 + ROOM_FOR_HEADERS)
    );
    assert_eq!(
        usize::try_from(limit("t.p.dlq")),
        Ok(5000 + 2 * ROOM_FOR_HEADERS)
    );
}

#[test]
fn the_plan_neither_grows_nor_shrinks_the_input_topic() {
    let input = |keys| plan_with_sources(keys, 1000).steps.remove(0).change;
    assert_eq!(input(""), TopicAction::Hold { from: 2, to: 12 });
    let guard = "order = { guard = 'latest', version = 'offset' }";
    assert_eq!(input(guard), TopicAction::Hold { from: 2, to: 12 });
    assert_eq!(
        input("topics.partitions = 1"),
        TopicAction::Keep { partitions: 2 }
    );
}
