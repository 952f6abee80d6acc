//! Cases are opened with their dead letters, changed by requests, and restored by the next owner.

use super::deployment::Deployment;
use super::*;
use redrive_core::operator::case::{Case, CasePlacement, Change, State, Step};
use redrive_core::operator::control::{Answer, Command, Request, RequestStatus};
use redrive_core::worker::read::LoadedCases;

pub(super) const CLAIM: Change = Change::Claim(Duration::from_secs(60));

pub(super) fn close() -> Change {
    Change::Close(State::WontFix, "no".to_owned())
}

/// A change of the first case of the first record.
pub(super) fn change(seen: u32, change: Change) -> Command {
    Command::Case {
        id: "orders/0/0#1".parse().unwrap(),
        seen,
        opened: Timestamp::from_millis(WALL),
        change,
    }
}

pub(super) fn request(offset: i64, by: &str, command: Command) -> Record {
    let id = offset.to_string().parse().unwrap();
    let at = Timestamp::from_millis(WALL);
    let request = Request {
        id,
        by: by.to_owned(),
        at,
        ticket: None,
        command,
    };
    Record {
        key: Some(request.key()),
        value: Some(request.value()),
        ..record(offset, "")
    }
}

pub(super) fn steps<'a>(writes: impl IntoIterator<Item = &'a Write>) -> Vec<Step> {
    let cases = writes
        .into_iter()
        .filter(|write| write.target == Target::Cases);
    cases
        .filter_map(|write| Step::read(write.key.as_ref()?, write.value.as_ref()))
        .collect()
}

/// Each step as `#number claim-version state`.
pub(super) fn step_summaries(writes: &[Write]) -> Vec<String> {
    let step_summaries = |Step { id, case, .. }: Step| {
        format!("#{} {} {}", id.number, case.version, case.state.as_str())
    };
    steps(writes).into_iter().map(step_summaries).collect()
}

pub(super) fn answers(writes: &[Write]) -> Vec<(RequestStatus, String)> {
    let cases = writes.iter().filter(|write| write.target == Target::Cases);
    let read = cases.filter_map(|write| Answer::read(write.key.as_ref()?, write.value.as_deref()));
    read.map(|(_, answer)| answer.unwrap())
        .map(|answer| (answer.decision.status(), answer.message))
        .collect()
}

/// Sends a request and returns why it is refused; `None` if it is applied.
pub(super) fn refusal(deployment: &mut Deployment, by: &str, command: Command) -> Option<String> {
    let before = deployment.written.len();
    deployment.append(P, Lane::Control, request(0, by, command));
    deployment.run(200);
    let [(compliance, words)] = answers(&deployment.written[before..]).try_into().unwrap();
    (compliance == RequestStatus::Refused).then_some(words)
}

/// A deployment whose first record is a dead letter, and whose handler is fixed.
pub(super) fn with_dead_letter(policy: Policy) -> Deployment {
    let mut deployment = Deployment::new(once(policy), 1);
    deployment.answers(fails(Class::Permanent));
    deployment.send(1);
    deployment.run(200);
    deployment.answers(done());
    deployment
}

/// A worker whose first record is a dead letter in the open transaction.
pub(super) fn with_uncommitted_dead_letter(cases: Option<CaseIndex>) -> Worker {
    let mut worker = Worker::with_cases(once(policy(&[5])), cases);
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(fails(Class::Permanent));
    worker
}

/// Loads the cases of the task: one case, in this state.
pub(super) fn load_case(worker: &mut Worker, state: State) {
    let mut cases = Box::<CaseIndex>::default();
    let at = Timestamp::from_millis(WALL);
    cases.set(
        &"orders/0/0#1".parse().unwrap(),
        &Case {
            state,
            version: 2,
            ..Case::open(at, at)
        },
    );
    worker.handle(Input::CasesLoaded(LoadedCases {
        partition: P,
        epoch: worker.epoch(),
        cases,
    }));
}

#[test]
fn a_dead_letter_and_its_case_commit_together_and_an_abort_uses_no_case_number() {
    let mut worker = with_uncommitted_dead_letter(Some(CaseIndex::default()));
    for result in [passing(), TransactionResult::Committed] {
        let writes = worker.end(result).writes;
        assert_eq!(
            header(&writes[0].headers, "redrive-case").unwrap(),
            "orders/0/0#1"
        );
        assert_eq!(step_summaries(&writes), ["#1 1 open"]);
        worker.wait(20);
    }
    let (_, status) = worker.engine.task_statuses(worker.now()).next().unwrap();
    assert_eq!(status.cases.unwrap().states[&State::Open].cases, 1);
}

#[test]
fn a_task_refuses_a_request_for_a_case_that_has_left_it() {
    let placement = CasePlacement {
        id: "orders/0/0#1".parse().unwrap(),
        letter: P,
        task: Partition(4),
        at: Timestamp::from_millis(WALL),
    };
    let mut cases = CaseIndex::default();
    cases.take_entry(P, &placement.key(), Some(&placement.to_bytes()));
    let mut worker = Worker::with_cases(once(policy(&[5])), Some(cases));
    worker.fetch(Lane::Control, vec![request(0, "ada", change(1, close()))]);
    worker.wait(200);
    let writes = worker.end(TransactionResult::Committed).writes;
    let [(status, words)] = answers(&writes).try_into().unwrap();
    assert_eq!(status, RequestStatus::Refused);
    assert!(words.contains("has moved to task 4"), "{words}");
    assert_eq!(steps(&writes), []);
}

#[test]
fn a_dead_letter_waits_for_the_cases_of_its_epoch_and_takes_the_next_number() {
    let mut worker = with_uncommitted_dead_letter(None);
    worker.handle(Input::CasesLoaded(LoadedCases {
        partition: P,
        epoch: worker.epoch().next(),
        cases: Box::default(),
    }));
    worker.wait(10_000);
    assert!(worker.transactions.is_empty());
    load_case(&mut worker, State::WontFix);
    let writes = worker.end(TransactionResult::Committed).writes;
    assert_eq!(
        header(&writes[0].headers, "redrive-case").unwrap(),
        "orders/0/0#2"
    );
    assert_eq!(step_summaries(&writes), ["#2 1 open"]);
}

#[test]
fn a_success_does_not_wait_for_the_cases_unless_its_output_is_refused() {
    let mut worker = Worker::with_cases(policy(&[]), None);
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    let defect = RecordDefect::TooLarge;
    let suspects = Suspects::Each(vec![0]);
    let detail = String::new();
    let cause = AbortCause::Refused {
        target: Target::Output,
        partition: P,
        defect,
        suspects,
        detail,
    };
    worker.end(TransactionResult::Aborted(cause));
    worker.wait(10_000);
    assert!(worker.transactions.is_empty());
    load_case(&mut worker, State::WontFix);
    assert_eq!(
        step_summaries(&worker.end(TransactionResult::Committed).writes),
        ["#2 1 open"]
    );
}

#[test]
fn a_request_about_a_case_waits_for_the_cases() {
    let mut worker = Worker::with_cases(policy(&[]), None);
    worker.fetch(
        Lane::Control,
        vec![request(0, "ada", change(2, Change::Reopen))],
    );
    worker.wait(10_000);
    load_case(&mut worker, State::WontFix);
    worker.wait(10);
    assert_eq!(
        step_summaries(&worker.end(TransactionResult::Committed).writes),
        ["#1 3 open"]
    );
}

#[test]
fn a_case_is_claimed_closed_and_reopened_across_owners() {
    let mut deployment = with_dead_letter(policy(&[5]));
    for (seen, next) in (1..).zip([CLAIM, Change::Release, close(), Change::Reopen]) {
        deployment.restart();
        assert_eq!(refusal(&mut deployment, "ada", change(seen, next)), None);
    }
    assert_eq!(
        step_summaries(&deployment.written),
        [
            "#1 1 open",
            "#1 2 claimed",
            "#1 3 open",
            "#1 4 wont-fix",
            "#1 5 open"
        ]
    );
    let story = steps(&deployment.written)[3].story();
    assert_eq!(
        (&*story.what, story.by.as_deref(), story.note.as_deref()),
        ("close", Some("ada"), Some("no"))
    );
}

#[test]
fn the_second_of_two_concurrent_claims_is_refused_with_the_name_of_the_holder() {
    let mut deployment = with_dead_letter(policy(&[5]));
    deployment.append(P, Lane::Control, request(0, "ada", change(1, CLAIM)));
    deployment.append(P, Lane::Control, request(1, "bob", change(1, CLAIM)));
    deployment.run(200);
    let [(RequestStatus::Obeyed, _), (RequestStatus::Refused, why)] =
        &answers(&deployment.written)[..]
    else {
        panic!("{:?}", answers(&deployment.written))
    };
    assert!(
        why.contains("is `2`, not `1`") && why.contains("claimed by `ada`"),
        "{why}"
    );
    assert_eq!(
        step_summaries(&deployment.written),
        ["#1 1 open", "#1 2 claimed"]
    );
}

#[test]
fn another_operator_can_claim_a_case_once_its_lease_has_expired() {
    let mut deployment = with_dead_letter(policy(&[5]));
    refusal(&mut deployment, "ada", change(1, CLAIM));
    deployment.run(58_000);
    assert!(
        refusal(&mut deployment, "bob", change(2, close()))
            .unwrap()
            .ends_with("release it first")
    );
    deployment.run(2_000);
    assert_eq!(refusal(&mut deployment, "bob", change(2, close())), None);
}

#[test]
fn a_case_without_entries_is_open() {
    let mut deployment = Deployment::new(policy(&[]), 1);
    assert_eq!(
        refusal(
            &mut deployment,
            "ada",
            change(1, Change::Claim(Duration::from_secs(1 << 62)))
        ),
        None
    );
    assert_eq!(step_summaries(&deployment.written), ["#1 2 claimed"]);
}

#[test]
fn a_request_that_overtakes_the_commit_result_of_its_dead_letter_changes_the_written_case() {
    let mut worker = with_uncommitted_dead_letter(Some(CaseIndex::default()));
    let id = "orders/0/0#1".parse().unwrap();
    let opened = Timestamp::from_millis(WALL + 5_000);
    worker.fetch(
        Lane::Control,
        vec![request(
            0,
            "ada",
            Command::Case {
                id,
                seen: 1,
                opened,
                change: CLAIM,
            },
        )],
    );
    worker.end(TransactionResult::Committed);
    worker.wait(10);
    let case = steps(&worker.end(TransactionResult::Committed).writes)
        .remove(0)
        .case;
    assert_eq!((case.state, case.born.as_millis()), (State::Claimed, WALL));
}

#[test]
fn masked_fields_appear_in_no_detail_and_stay_in_the_record() {
    let mut policy = once(policy(&[5]));
    policy.dead_letters.mask.pointers = vec!["/how".parse().unwrap()];
    for class in [Class::Transient, Class::Permanent] {
        let mut worker = Worker::running(policy.clone());
        let value = Bytes::from_static(br#"{"how":"broke"}"#);
        worker.fetch(
            Lane::Source,
            vec![Record {
                value: Some(value.clone()),
                ..record(0, "a")
            }],
        );
        worker.answer(fails(class));
        let write = worker.end(TransactionResult::Committed).writes.remove(0);
        assert_eq!(
            (header(&write.headers, "redrive-detail"), write.value),
            (Some("it ***".into()), Some(value))
        );
    }
}
