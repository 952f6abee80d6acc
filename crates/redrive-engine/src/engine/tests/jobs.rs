//! Jobs that finish later: their polls, their ends and their slots.

use super::cases::{change, close, refusal};
use super::deployment::{Call, Deployment, TIER, failure, status};
use super::guard_fixture::{GuardFixture, latest_parked, parking, versioned};
use super::replay::{copy_of, send};
use super::sources::copy;
use super::*;
use redrive_core::config::jobs::JobLimits;
use redrive_core::config::limits::{BreakerPolicy, BreakerRule, Fraction};
use redrive_core::config::options::BreakerCounts;
use redrive_core::config::policy::{Latest, OrderMode, UnknownOutcome, VersionSource};
use redrive_core::config::sources::{Sources, TopicList};
use redrive_core::config::tenant::{TENANT_HEADER, Tenant};
use redrive_core::operator::control::Command;
use redrive_core::record::headers::job::JobLocation;
use redrive_core::retry::job::{JOB_LOCATION, JobStatus, unknown_state};
use redrive_core::state::deferred::{Chunk, ChunkId, Deferred, KeyDigest};

fn with_jobs(max_open: u32, policy: Policy) -> Policy {
    Policy {
        jobs: Some(JobLimits { max_open }),
        ..once(policy)
    }
}

fn running_for(seconds: Option<u64>) -> JobStatus {
    JobStatus::Running {
        location: JobLocation::new("/jobs/1").unwrap(),
        retry_after: seconds.map(Duration::from_secs),
    }
}

fn running() -> JobStatus {
    running_for(None)
}

/// One record, whose calls have these results. After those, its job keeps running.
fn scripted(policy: Policy, results: Vec<JobStatus>) -> Deployment {
    let mut deployment = Deployment::new(with_jobs(1, policy), 1);
    let mut results = VecDeque::from(results);
    deployment.jobs = Box::new(move |call, _| {
        assert_eq!(call.envelope.foreign, []);
        results.pop_front().unwrap_or_else(running)
    });
    deployment.send(1);
    deployment
}

/// Requests as `x`, polls as `?`, each with its attempt.
fn trace(deployment: &Deployment) -> String {
    let calls = deployment.calls.iter();
    let words = calls.map(|call| {
        format!(
            "{}{}",
            if call.asks { '?' } else { 'x' },
            call.delivery.attempt
        )
    });
    words.collect::<Vec<_>>().join(" ")
}

fn dead(deployment: &Deployment) -> String {
    let values = ["class", "reason"].map(|name| deployment.header_values(Target::DeadLetter, name));
    values.concat().join(" ")
}

fn slots(deployment: &Deployment) -> usize {
    deployment.marks[&P].jobs.map_or(0, |jobs| jobs.open)
}

#[test]
fn every_result_of_a_poll_has_its_next_step() {
    let silent = || JobStatus::NoAnswer(failure(Cause::status(500)));
    let missing = || JobStatus::NotFound(failure(Cause::status(404)));
    let untracked = JobStatus::NoAnswer(unknown_state(JOB_LOCATION, String::new()));
    for (polls, calls, letter) in [
        (vec![running(), done().into()], "x1 ?1 ?1", ""),
        (vec![silent(), silent(), done().into()], "x1 ?1 ?1 ?1", ""),
        (vec![status(422).into()], "x1 ?1", "permanent http-422"),
        (
            vec![status(500).into(), running(), done().into()],
            "x1 ?1 x2 ?2",
            "",
        ),
        (vec![missing(), done().into()], "x1 ?1 ?1", ""),
        (vec![untracked; 9], "x1 ?1 ?1 ?1 ?1", "unknown job-location"),
        (vec![], "x1 ?1 ?1 ?1 ?1", "unknown deadline"),
        (vec![silent(); 9], "x1 ?1 ?1 ?1 ?1", "unknown deadline"),
    ] {
        for unknown in [UnknownOutcome::Retry, UnknownOutcome::Verify] {
            let policy = Policy {
                unknown,
                deadline: Duration::from_secs(18),
                ..policy(&[5])
            };
            let mut deployment = scripted(policy, [vec![running()], polls.clone()].concat());
            deployment.run(60_000);
            assert_eq!([trace(&deployment), dead(&deployment)], [calls, letter]);
            assert_eq!(
                deployment.to(Target::Output).len(),
                usize::from(letter.is_empty())
            );
            assert_eq!(slots(&deployment), 0, "{calls}");
        }
    }
}

#[test]
fn a_job_vanishes_only_if_no_poll_finds_it_for_a_minute_also_across_a_crash() {
    let missing = || vec![JobStatus::NotFound(failure(Cause::status(404))); 10];
    let polls = [
        vec![running()],
        missing(),
        vec![running()],
        missing(),
        missing(),
    ];
    let mut deployment = scripted(policy(&[5]), polls.concat());
    deployment.run(100_000);
    deployment.restart();
    deployment.run(15_000);
    assert_eq!((dead(&deployment).as_str(), slots(&deployment)), ("", 1));
    deployment.run(15_000);
    assert_eq!(dead(&deployment), "unknown job-vanished");
    assert_eq!(slots(&deployment), 0);
}

#[test]
fn an_open_job_has_no_failure_does_not_expire_and_is_only_polled_after_a_crash() {
    let mut policy = policy(&[5]);
    policy.failure.expires_after = Some(Duration::from_secs(1));
    let mut deployment = scripted(policy, Vec::new());
    deployment.run(1_000);
    deployment.restart();
    deployment.run(10_000);
    assert_eq!(trace(&deployment), "x1 ?1 ?1");
    assert_eq!(deployment.header_values(TIER, "job"), ["/jobs/1"; 3]);
    assert_eq!(deployment.header_values(TIER, "history"), [""; 0]);
}

#[test]
fn an_open_job_shows_a_failed_poll_until_the_next_one() {
    let silent = JobStatus::NoAnswer(failure(Cause::status(500)));
    let mut deployment = scripted(policy(&[5]), vec![running(), silent]);
    deployment.run(11_000);
    assert_eq!(trace(&deployment), "x1 ?1 ?1");
    let details = deployment.header_values(TIER, "detail");
    assert!(
        matches!(&details[..], [detail] if detail.starts_with("the last poll failed with http-500:")),
        "{details:?}"
    );
    assert_eq!(deployment.header_values(TIER, "history"), [""; 0]);
}

#[test]
fn retry_after_delays_the_poll_but_not_beyond_the_deadline() {
    let policy = Policy {
        deadline: Duration::from_secs(100),
        ..policy(&[5])
    };
    let results = vec![running_for(Some(30)), running_for(Some(80)), done().into()];
    let mut deployment = scripted(policy, results);
    let seconds: Vec<_> = deployment
        .run(200_000)
        .iter()
        .map(|call| call.at / 1_000)
        .collect();
    assert_eq!(seconds, [0, 30, 100]);
}

#[test]
fn a_record_is_not_posted_until_its_slot_is_committed() {
    let mut deployment = scripted(policy(&[5]), Vec::new());
    deployment.aborts = true;
    assert!(deployment.run(3_000).is_empty());
    deployment.aborts = false;
    deployment.run(60_000);
    assert!(trace(&deployment).starts_with("x1 ?1"));
}

#[test]
fn only_a_request_that_may_have_opened_a_job_keeps_its_slot() {
    for (code, kept) in [(500, 0), (504, 1)] {
        let policy = Policy {
            unknown: UnknownOutcome::Retry,
            ..policy(&[5])
        };
        let mut deployment = scripted(policy, vec![status(code).into()]);
        deployment.run(1_000);
        assert_eq!(slots(&deployment), kept);
    }
}

/// Keys repeat, and the first job of every third record fails, so retries wait for slots too.
#[test]
fn crashes_and_waiting_records_neither_exceed_the_limit_nor_stop_the_polls() {
    let mut deployment = Deployment::new(with_jobs(6, policy(&[5])), 2);
    let mut open = BTreeSet::new();
    deployment.jobs = Box::new(move |call, poll| {
        let origin = call.envelope.origin.clone();
        if poll.is_none() {
            open.insert(origin);
            assert!(open.len() <= 6, "{open:?}");
            return running();
        }
        open.remove(&origin);
        let fails = call.attempt == 1 && origin.offset.0 % 3 == 0;
        JobStatus::Ended(if fails { status(500) } else { done() })
    });
    deployment.takes = 300;
    deployment.commit_takes = 200;
    for number in 0..120 {
        let key = (number % 3).to_string();
        deployment.append(Partition(number % 2), Lane::Source, record(0, &key));
    }
    for millis in [350, 700, 5_600, 6_100, 11_300] {
        deployment.run(millis);
        deployment.restart();
    }
    deployment.run(1_000_000);
    assert_eq!(
        (deployment.to(Target::Output).len(), slots(&deployment)),
        (120, 0)
    );
}

#[test]
fn a_full_task_says_so_and_shuts_down_at_once() {
    let mut deployment = scripted(policy(&[5]), Vec::new());
    deployment.send(50);
    deployment.run(1_000);
    assert!(
        deployment.marks[&P]
            .to_string()
            .ends_with("jobs=1 jobs-full")
    );
    deployment.restart_gracefully();
    assert!(deployment.worker.millis < 1_100);
}

#[test]
fn a_cancelled_or_abandoned_job_is_unknown_and_frees_its_slot() {
    let mut deployment = scripted(policy(&[5]), Vec::new());
    deployment.run(200);
    let cancel = Command::Cancel {
        lane: "retry.5s".to_owned(),
        offset: Offset(0),
    };
    assert_eq!(refusal(&mut deployment, "ada", cancel), None);
    deployment.run(10_000);
    assert_eq!(
        (dead(&deployment).as_str(), slots(&deployment)),
        ("unknown cancelled", 0)
    );
    assert!(deployment.header_values(Target::DeadLetter, "detail")[0].contains("its job was open"));

    let mut deployment = scripted(policy(&[5]), Vec::new());
    deployment.run(200);
    deployment.policy.jobs = None;
    deployment.restart();
    assert!(deployment.run(10_000).is_empty());
    assert_eq!(
        (dead(&deployment).as_str(), slots(&deployment)),
        ("unknown job-abandoned", 0)
    );
}

#[test]
fn a_replay_whose_case_is_closed_after_a_crash_frees_its_slot() {
    let mut deployment = scripted(policy(&[5]), vec![status(422).into()]);
    deployment.run(1_000);
    deployment.takes = 60_000;
    send(&mut deployment, "a", &[]);
    deployment.run(1_000);
    assert_eq!(slots(&deployment), 1);
    deployment.restart();
    assert_eq!(refusal(&mut deployment, "ada", change(1, close())), None);
    assert_eq!(
        (trace(&deployment).as_str(), slots(&deployment)),
        ("x1 x1", 0)
    );
}

#[test]
fn a_repeated_replay_leaves_the_slot_to_the_first() {
    let mut deployment = scripted(policy(&[5]), vec![status(422).into()]);
    deployment.run(1_000);
    deployment.takes = 1_500;
    // The second meets the first in its call, and the third in its tier.
    for _ in 0..3 {
        send(&mut deployment, "a", &[]);
        deployment.run(1_000);
        assert_eq!(slots(&deployment), 1);
    }
}

#[test]
fn the_slot_of_a_lost_record_expires_after_the_deadline() {
    let policy = Policy {
        deadline: Duration::from_secs(60),
        ..policy(&[5])
    };
    let mut owner = scripted(policy.clone(), Vec::new());
    owner.run(200);
    let mut deployment = Deployment::new(with_jobs(1, policy), 1);
    deployment.written = owner.written;
    deployment.restart();
    let timestamp = Timestamp::from_millis(WALL + 1);
    deployment.append(
        P,
        Lane::Source,
        Record {
            timestamp,
            ..record(0, "b")
        },
    );
    assert!(deployment.run(100_000).is_empty());
    assert_eq!(deployment.run(100_000).len(), 1);
}

#[test]
fn the_slot_of_a_record_that_queues_behind_its_key_expires_too() {
    let policy = Policy {
        deadline: Duration::from_secs(60),
        ..policy(&[5])
    };
    let mut owner = Deployment::new(with_jobs(1, policy.clone()), 1);
    owner.append(P, Lane::Source, record(0, "a"));
    owner.append(P, Lane::Source, record(1, "a"));
    owner.offsets.insert((P, Lane::Source), Offset(1));
    owner.restart();
    owner.run(200);
    let is_slot = |write: &&Write| write.target == Target::State && write.value.is_some();
    let reserved = owner.written.iter().filter(is_slot).cloned();

    let mut rewound = Deployment::new(with_jobs(1, policy), 1);
    rewound.written = reserved.collect();
    rewound.append(P, Lane::Source, record(0, "a"));
    rewound.append(P, Lane::Source, record(1, "a"));
    rewound.restart();
    assert!(rewound.run(100_000).is_empty());
    assert_eq!(rewound.run(100_000).len(), 2);
}

#[test]
fn an_open_job_parks_its_key() {
    let mut fixture = GuardFixture::new(with_jobs(9, parking()));
    fixture.fetch(Lane::Source, record(0, "k"));
    fixture.commit_all();
    let is_job = |output: &mut Output| matches!(output, Output::Job { .. });
    let jobs: Vec<_> = fixture.worker.others.extract_if(.., is_job).collect();
    let [Output::Job { call, poll: None }] = jobs.as_slice() else {
        panic!("{jobs:?}")
    };
    let delivery = call.id;
    let status = running();
    fixture
        .worker
        .handle(Input::JobAnswered { delivery, status });
    fixture.commit_all();
    fixture.fetch(Lane::Source, record(1, "k"));
    fixture.commit_all();
    assert_eq!(fixture.fates, [Fate::InProgress, Fate::Hold]);
}

/// `c` gets the slot before the second `a` and `b`, which are all that may wait after the crash.
#[test]
fn a_new_owner_reaches_the_record_that_has_the_only_slot() {
    let mut policy = Policy {
        deadline: Duration::from_secs(3_600),
        ..policy(&[5])
    };
    policy.flow.window = 8;
    let mut deployment = Deployment::new(with_jobs(1, policy), 1);
    deployment.jobs = Box::new(|_, poll| poll.map_or_else(running, |_| done().into()));
    deployment.takes = 300;
    for key in ["a", "a", "b", "b", "c"] {
        deployment.append(P, Lane::Source, record(0, key));
    }
    let is_last = |call: &Call| call.delivery.envelope.origin.offset == Offset(4);
    assert!((0..600).any(|_| deployment.run(100).iter().any(is_last)));
    deployment.restart();
    deployment.run(200_000);
    assert_eq!(
        (deployment.to(Target::Output).len(), slots(&deployment)),
        (5, 0)
    );
}

#[test]
fn the_records_of_a_server_that_is_down_leave_the_slots_to_those_of_another() {
    let mut policy = with_jobs(4, policy(&[5]));
    policy.breaker_counts = BreakerCounts::Failures;
    policy.limits.breaker = Some(BreakerPolicy {
        rule: BreakerRule::Thresholds,
        failing: Fraction::new(0.5).unwrap(),
        over: Duration::from_secs(10),
        min: 2,
        probe_every: Duration::from_secs(600),
    });
    let mut deployment = Deployment::new(policy, 1);
    deployment.router = Some(|record| usize::from(record.origin.offset.0 % 2 == 1));
    deployment.restart();
    deployment.jobs = Box::new(|call, poll| match poll {
        _ if call.envelope.origin.offset.0 % 2 == 1 => status(503).into(),
        Some(_) => done().into(),
        None => running(),
    });
    deployment.send(80);
    deployment.run(300_000);
    assert_eq!(deployment.to(Target::Output).len(), 40);
}

#[test]
fn the_open_job_of_a_paused_tenant_is_polled_and_frees_its_slot() {
    let policy = Policy {
        tenants: Some(Arc::default()),
        ..policy(&[5])
    };
    let mut deployment = scripted(policy, vec![running(), done().into()]);
    deployment.run(1_000);
    deployment.ask(Command::PauseTenant(Tenant::default()));
    deployment.run(10_000);
    assert_eq!(
        (trace(&deployment).as_str(), slots(&deployment)),
        ("x1 ?1", 0)
    );
}

#[test]
fn a_tenant_leaves_the_last_slot_to_another_also_after_a_crash() {
    for crashes in [false, true] {
        let policy = Policy {
            tenants: Some(Arc::default()),
            ..policy(&[5])
        };
        let mut deployment = Deployment::new(with_jobs(3, policy), 1);
        deployment.jobs = Box::new(|_, _| running());
        let of_tenant = |tenant: &'static str, key| Record {
            headers: vec![Header {
                name: TENANT_HEADER,
                value: Some(tenant.into()),
            }],
            ..record(0, key)
        };
        for key in ["1", "2", "3"] {
            deployment.append(P, Lane::Source, of_tenant("a", key));
        }
        assert_eq!(deployment.run(1_000).len(), 2);
        if crashes {
            deployment.restart();
            assert!(deployment.run(1_000).is_empty());
        } else {
            deployment.append(P, Lane::Source, of_tenant("b", "4"));
            let calls = deployment.run(1_000);
            assert_eq!(calls[0].delivery.envelope.origin.offset, Offset(3));
        }
    }
}

#[test]
fn a_source_topic_leaves_the_last_slot_to_another() {
    let policy = Policy {
        sources: Some(Sources::new(TopicList::default(), "g").into()),
        ..policy(&[5])
    };
    let mut deployment = Deployment::new(with_jobs(3, policy), 1);
    deployment.jobs = Box::new(|_, _| running());
    for origin in ["a/0/0", "a/0/1", "a/0/2", "b/0/0"] {
        deployment.append(P, Lane::Source, copy(origin, record(0, origin), None));
    }
    let calls = deployment.run(1_000);
    let origins = Vec::from_iter(
        calls
            .iter()
            .map(|call| call.delivery.envelope.origin.to_string()),
    );
    assert_eq!(origins, ["a/0/0", "a/0/1", "b/0/0"]);
}

/// The first record fails. The second has the slot at the crash, and the retry then takes the key.
#[test]
fn a_retry_leaves_its_key_to_a_source_record_that_has_the_only_slot() {
    let mut deployment = scripted(policy(&[5]), vec![status(500).into()]);
    deployment.run(1_000);
    deployment.takes = 60_000;
    deployment.append(P, Lane::Source, record(0, "0"));
    assert_eq!(deployment.run(10_000).len(), 1);
    deployment.takes = 1;
    deployment.jobs = Box::new(|_, _| done().into());
    deployment.restart();
    deployment.run(60_000);
    assert_eq!(
        (deployment.to(Target::Output).len(), slots(&deployment)),
        (2, 0)
    );
}

/// The retry of the first record waits for the slot of the second, whose poll is behind it.
#[test]
fn a_poll_passes_a_retry_that_fills_the_window_and_the_memory() {
    let mut policy = policy(&[5]);
    policy.flow.window = 1;
    policy.memory_bytes = Some(1);
    let results = vec![status(500).into(), running(), done().into(), done().into()];
    let mut deployment = scripted(policy, results);
    deployment.append(P, Lane::Source, record(0, "other"));
    deployment.run(30_000);
    assert_eq!(trace(&deployment), "x1 x1 ?1 x2");
}

/// Commits, and takes the requests that have started.
fn posted(fixture: &mut GuardFixture) -> Vec<Delivery> {
    fixture.commit_all();
    let is_job = |output: &mut Output| matches!(output, Output::Job { .. });
    let jobs = fixture.worker.others.extract_if(.., is_job);
    jobs.filter_map(|output| match output {
        Output::Job { call, .. } => Some(call),
        _ => None,
    })
    .collect()
}

/// Ends every request with this outcome, and returns the source offsets of their records.
fn end_jobs(fixture: &mut GuardFixture, outcome: &Outcome) -> Vec<i64> {
    let mut offsets = Vec::new();
    while let [call] = &posted(fixture)[..] {
        offsets.push(call.envelope.origin.offset.0);
        let delivery = call.id;
        let status = outcome.clone().into();
        fixture
            .worker
            .handle(Input::JobAnswered { delivery, status });
    }
    offsets
}

/// One of them has the slot at the crash, and the next owner reads the other's lane first.
#[test]
fn under_park_a_replay_and_a_source_record_leave_their_key_to_the_one_with_the_only_slot() {
    let by_offset = Latest {
        version: VersionSource::Offset,
        ..latest_parked()
    };
    let guards = [
        OrderMode::Latest(latest_parked()),
        OrderMode::Latest(by_offset),
    ];
    for mode in [OrderMode::Key].into_iter().chain(guards) {
        for is_replay_first in [true, false] {
            let mut policy = with_jobs(1, parking());
            policy.order.mode = mode.clone();
            let mut fixture = GuardFixture::new(policy);
            fixture.arrives(0, Some("first"));
            assert_eq!(end_jobs(&mut fixture, &status(422)), [0]);
            let replay = (Lane::Replay, copy_of(&fixture.letters[0], "r", &[]));
            let source = (Lane::Source, versioned(1, 1, Some("second")));
            let (holder, other, expected): (_, _, &[i64]) = if is_replay_first {
                (replay, source, &[0, 1])
            } else {
                // The replay is stale or overtaken.
                (source, replay, &[1])
            };
            fixture.fetch(holder.0, holder.1.clone());
            assert_eq!(posted(&mut fixture).len(), 1);

            fixture.found_mark = fixture.last_mark;
            fixture.reassign();
            fixture.fetch(other.0, other.1);
            assert!(posted(&mut fixture).is_empty());
            fixture.fetch(holder.0, holder.1);
            assert_eq!(end_jobs(&mut fixture, &done()), expected, "{mode:?}");
        }
    }
}

/// The deferred record has the slot at the crash, and the retry takes the key before it is loaded.
#[test]
fn a_retry_leaves_its_key_to_a_deferred_record_that_has_the_only_slot() {
    let mut fixture = GuardFixture::new(with_jobs(1, policy(&[5])));
    fixture.fetch(Lane::Source, record(0, "k"));
    assert_eq!(end_jobs(&mut fixture, &status(500)), [0]);
    fixture.fetch(Lane::Source, record(1, "k"));
    assert_eq!(posted(&mut fixture).len(), 1);

    let mut chunk = Chunk::default();
    chunk.insert(Deferred {
        offset: Offset(1),
        tenant: &Tenant::default(),
        key: Some(KeyDigest::of(b"k")),
    });
    fixture.deferred.set(ChunkId::of(Offset(1)), chunk);
    fixture.offsets.insert(Lane::Source, Offset(2));
    fixture.source_end = Offset(2);
    fixture.reassign();
    fixture.retry_arrives(0);
    let is_load = |output: &Output| matches!(output, Output::LoadDeferred(_));
    while let Some(index) = fixture.worker.others.iter().position(is_load) {
        if let Output::LoadDeferred(mut load) = fixture.worker.others.remove(index) {
            for offset in std::mem::take(&mut load.offsets) {
                load.add(record(offset.0, "k"));
            }
            fixture.worker.handle(Input::DeferredLoaded(load));
        }
    }
    assert_eq!(end_jobs(&mut fixture, &done()), [1]);
    fixture.retry_arrives(0);
    assert_eq!(end_jobs(&mut fixture, &done()), [0]);
}

/// There is no room to park the source record, so it is deferred behind the open job.
#[test]
fn a_record_that_has_left_its_key_does_not_make_the_job_before_it_stale() {
    let mut policy = with_jobs(1, parking());
    policy.order.mode = OrderMode::Latest(latest_parked());
    policy.tenants = Some(Arc::default());
    policy.order.held.per_key = 1;
    let mut fixture = GuardFixture::new(policy);
    fixture.arrives(0, Some("first"));
    end_jobs(&mut fixture, &status(422));
    let replay = copy_of(&fixture.letters[0], "r", &[]);
    fixture.fetch(Lane::Replay, replay.clone());
    posted(&mut fixture);

    fixture.source_end = Offset(2);
    fixture.reassign();
    fixture.arrives(1, Some("second"));
    fixture.fetch(Lane::Replay, replay);
    let delivery = posted(&mut fixture)[0].id;
    let status = running();
    fixture
        .worker
        .handle(Input::JobAnswered { delivery, status });
    fixture.commit_all();
    assert!(fixture.fates.contains(&Fate::Defer), "{:?}", fixture.fates);

    fixture.retry_arrives(0);
    let polled = posted(&mut fixture);
    let offsets: Vec<_> = polled
        .iter()
        .map(|call| call.envelope.origin.offset)
        .collect();
    assert_eq!(offsets, [Offset(0)], "{:?}", fixture.fates);
}
