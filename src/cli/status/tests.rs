use super::backlog::Forecast;
use super::summary::{State, verdict};
use super::*;
use crate::core::breaker::{BreakerState, Trip};
use crate::core::control::{Refusal, WorkerStatus};
use crate::core::limits::ByShare;
use crate::core::state::Pause;

const TASKS: Tasks = Tasks { all: 3, reachable: 3 };

/// Tasks 0 and 1 of worker 0 and task 2 of worker 1, at offset 100 of sources that end at `ends`.
fn sample(second: u64, ends: [i64; 3], change: impl Fn(i32, &mut Heard)) -> Sample {
    let time = Duration::from_secs(second);
    let heard = |task: Partition| {
        let recent = ByShare { new: 7.0, retry: 2.0, replay: 0.0 };
        let worker = WorkerStatus { rate: Some(50.0), tokens: 1.5, recent, ..WorkerStatus::default() };
        let status = TaskStatus {
            pause: None,
            blocked: None,
            on_trial: false,
            source: Offset(100),
            completed: 10,
            worker,
        };
        let mut heard = Heard {
            status,
            worker: WriterId(u64::from(task.0 == 2)),
            at: Timestamp::from_millis(0).plus(time),
        };
        change(task.0, &mut heard);
        (task, Ok(heard))
    };
    let ends = Ok(TASKS.reachable().zip(ends.map(Offset)).collect());
    Sample { ends, at: Monotonic::from_start(time), tasks: TASKS.reachable().map(heard).collect() }
}

/// Records before offset 50 are late.
fn summary_of(tasks: Tasks, sample: &Sample) -> Summary {
    let young = || Ok(TASKS.reachable().map(|task| (task, Offset(50))).collect());
    Summary::running("pay", tasks, sample, Outlook::of(sample, young))
}

fn summary(change: impl Fn(i32, &mut TaskStatus)) -> Summary {
    summary_of(TASKS, &sample(0, [100; 3], |task, heard| change(task, &mut heard.status)))
}

fn pause() -> Option<Pause> {
    Some(Pause {
        by: Some("ada".into()),
        at: Some(Timestamp::from_millis(1_250)),
        ticket: Some("OPS-1".into()),
    })
}

#[test]
fn each_state_has_its_exit_code_and_its_next_command() {
    let breaker = |state| summary(|_, status| status.worker.breaker = state);
    let blocked =
        |why: &str| summary(|_, status| (status.blocked, status.pause) = (Some(why.into()), pause()));
    let mut silent = sample(0, [100; 3], |_, _| {});
    let grown = summary_of(Tasks { all: 4, ..TASKS }, &silent);
    silent.tasks.insert(Partition(1), Heard::of(None));
    for (summary, state, code, next) in [
        (summary(|_, status| status.source = Offset(50)), State::Ok, 0, "status pay"),
        (summary(|_, status| status.source = Offset(49)), State::Behind, 0, "status pay"),
        (summary(|_, status| status.pause = pause()), State::Paused, 0, "resume pay"),
        (summary(|task, status| status.pause = pause().filter(|_| task > 0)), State::Paused, 1, "pause pay"),
        (breaker(BreakerState::Closing), State::Ok, 0, "status pay"),
        (breaker(BreakerState::Open(Trip::Failing)), State::Paused, 1, "status pay"),
        (breaker(BreakerState::Open(Trip::Flood)), State::Paused, 1, "resume pay"),
        (blocked("`dlq` cannot be written"), State::Blocked, 1, "topics plan"),
        (blocked(TaskStatus::FULL), State::Blocked, 1, "versions ls --held --pipeline pay"),
        (blocked(TaskStatus::STALE), State::Blocked, 1, "resume pay --accept-repeats RANGES-FROM-THE-LOG"),
        (grown, State::Blocked, 1, "topics plan"),
        (summary_of(TASKS, &silent), State::Blocked, 1, "status pay"),
        (Summary::stopped("pay", TASKS, TASKS.reachable()), State::Stopped, 1, "run"),
    ] {
        let told = verdict(slice::from_ref(&summary), FileFlag(Some("a.toml".as_ref())));
        assert_eq!((summary.state, told), (state, (code, format!("redrive {next} -f a.toml"))), "{summary}");
    }
}

#[test]
fn the_pipeline_that_needs_a_person_decides_for_all() {
    let failing = summary(|_, status| status.worker.breaker = BreakerState::Open(Trip::Failing));
    let all = [summary(|_, status| status.pause = pause()), failing, summary(|_, _| {})];
    assert_eq!(verdict(&all, FileFlag(None)), (1, "redrive status pay".to_owned()));
}

#[test]
fn a_worker_counts_once_however_many_tasks_it_has() {
    let summary = summary(|task, status| match task {
        2 => (status.on_trial, status.source) = (true, Offset(60)),
        _ => status.pause = pause(),
    });
    let expected = "\
pay  PAUSED: only partly, 2 of 3 tasks: the others call the handler; pause again, or resume
  paused     tasks 0-1 by ada since 1970-01-01T00:00:01.250Z, ticket OPS-1
  on trial   task 2: one record at a time, to find a lethal one
  worker     0000000000000000  tasks 0-1  breaker closed
             rate 50.00/s, 1.5 tokens; used: new 7.0/s, retry 2.0/s, replay 0.0/s
  worker     0000000000000001  task 2  breaker closed
             rate 50.00/s, 1.5 tokens; used: new 7.0/s, retry 2.0/s, replay 0.0/s
  together   rate 100.00/s, 3.0 tokens; used: new 14.0/s, retry 4.0/s, replay 0.0/s
  backlog    40 in the source
";
    assert_eq!(summary.to_string(), expected);
}

#[test]
fn a_worker_of_another_version_is_said_to_be_one() {
    let why = |result| {
        Heard::of(Some(Ok(Answer::new(result, Timestamp::from_millis(0), WriterId(1))))).unwrap_err()
    };
    assert!(why(Err(Refusal::UnknownCommand { command: "status".into() })).contains("the worker is older"));
    assert!(why(Ok("{}".into())).contains("this command is older"));
}

/// Within 2 s each task commits 100 offsets. Task 0 has 920 left and gets 10 a second; the others keep up.
fn forecast(change: impl Fn(&mut Heard)) -> Option<Forecast> {
    let second = sample(2, [1_120, 203, 200], |_, heard| {
        heard.status.source = Offset(200);
        change(heard);
    });
    Forecast::between(&sample(0, [1_100, 103, 100], |_, _| {}), &second, None)
}

#[test]
fn the_forecast_goes_by_effects_and_not_by_offsets() {
    let expected =
        Forecast { arrivals_per_second: 10.0, completions_per_second: 30.0, drain_seconds: Some(46) };
    assert_eq!(forecast(|heard| heard.status.completed += 60), Some(expected));
    assert_eq!(forecast(|_| {}).unwrap().drain_seconds, None, "all went to a tier");
}

#[test]
fn there_is_no_forecast_across_a_take_over() {
    assert_eq!(forecast(|heard| (heard.worker, heard.status.completed) = (WriterId(9), 70)), None);
    assert_eq!(forecast(|heard| heard.status.completed = 3), None);
}
