//! Cases: opened with their dead letters, changed by requests, and known to the next owner.

use super::deployment::Deployment;
use super::*;
use redrive_core::case::{Case, Change, State, Step};
use redrive_core::control::{Answer, Command, Request, RequestStatus};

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
    let (id, at) = (
        offset.to_string().parse().unwrap(),
        Timestamp::from_millis(WALL),
    );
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
pub(super) fn told(writes: &[Write]) -> Vec<String> {
    let told = |Step { id, case, .. }: Step| {
        format!("#{} {} {}", id.number, case.version, case.state.as_str())
    };
    steps(writes).into_iter().map(told).collect()
}

pub(super) fn answers(writes: &[Write]) -> Vec<(RequestStatus, String)> {
    let cases = writes.iter().filter(|write| write.target == Target::Cases);
    let read = cases.filter_map(|write| Answer::read(write.key.as_ref()?, write.value.as_deref()));
    read.map(|(_, answer)| answer.unwrap())
        .map(|answer| (answer.compliance, answer.words))
        .collect()
}

/// Why what somebody asks is refused; `None` where it is obeyed.
pub(super) fn refusal(deployment: &mut Deployment, by: &str, command: Command) -> Option<String> {
    let before = deployment.written.len();
    deployment.append(P, Lane::Control, request(0, by, command));
    deployment.run(200);
    let [(compliance, words)] = answers(&deployment.written[before..]).try_into().unwrap();
    (compliance == RequestStatus::Refused).then_some(words)
}

/// Its first record is a dead letter, and its handler is mended.
pub(super) fn with_a_letter(policy: Policy) -> Deployment {
    let mut deployment = Deployment::new(once(policy), 1);
    deployment.answers(fails(Class::Permanent));
    deployment.send(1);
    deployment.run(200);
    deployment.answers(done());
    deployment
}

/// A worker whose first record is a dead letter in the open transaction.
pub(super) fn dying(docket: Option<CaseIndex>) -> Worker {
    let mut worker = Worker::finding(once(policy(&[5])), docket);
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(fails(Class::Permanent));
    worker
}

/// The cases of the task are read at last, and it has one in this state.
pub(super) fn finds(worker: &mut Worker, state: State) {
    let (mut docket, at) = (Box::<CaseIndex>::default(), Timestamp::from_millis(WALL));
    docket.set(
        &"orders/0/0#1".parse().unwrap(),
        &Case {
            state,
            version: 2,
            ..Case::open(at, at)
        },
    );
    worker.tell(Event::Cases {
        partition: P,
        epoch: worker.epoch(),
        docket,
    });
}

#[test]
fn a_dead_letter_and_its_case_are_one_transaction_and_an_abort_uses_no_number_up() {
    let mut worker = dying(Some(CaseIndex::default()));
    for result in [passing(), TransactionResult::Committed] {
        let writes = worker.end(result).writes;
        assert_eq!(
            header(&writes[0].headers, "redrive-case").unwrap(),
            "orders/0/0#1"
        );
        assert_eq!(told(&writes), ["#1 1 open"]);
        worker.wait(20);
    }
    let (_, status) = worker.core.task_statuses(worker.now()).next().unwrap();
    assert_eq!(status.cases.unwrap().states[&State::Open].cases, 1);
}

#[test]
fn a_dead_letter_waits_for_the_cases_of_its_own_epoch_and_follows_the_highest() {
    let mut worker = dying(None);
    worker.tell(Event::Cases {
        partition: P,
        epoch: worker.epoch().next(),
        docket: Box::default(),
    });
    worker.wait(10_000);
    assert!(worker.transactions.is_empty());
    finds(&mut worker, State::WontFix);
    let writes = worker.end(TransactionResult::Committed).writes;
    assert_eq!(
        header(&writes[0].headers, "redrive-case").unwrap(),
        "orders/0/0#2"
    );
    assert_eq!(told(&writes), ["#2 1 open"]);
}

#[test]
fn a_success_does_not_wait_for_the_cases_unless_its_output_is_refused() {
    let mut worker = Worker::finding(policy(&[]), None);
    worker.fetch(Lane::Source, vec![record(0, "a")]);
    worker.answer(done());
    let (flaw, suspects, detail) = (
        RecordDefect::TooLarge,
        Suspects::Each(vec![0]),
        String::new(),
    );
    let cause = AbortCause::Refused {
        target: Target::Output,
        partition: P,
        flaw,
        suspects,
        detail,
    };
    worker.end(TransactionResult::Aborted(cause));
    worker.wait(10_000);
    assert!(worker.transactions.is_empty());
    finds(&mut worker, State::WontFix);
    assert_eq!(
        told(&worker.end(TransactionResult::Committed).writes),
        ["#2 1 open"]
    );
}

#[test]
fn a_request_about_a_case_waits_for_the_cases() {
    let mut worker = Worker::finding(policy(&[]), None);
    worker.fetch(
        Lane::Control,
        vec![request(0, "ada", change(2, Change::Reopen))],
    );
    worker.wait(10_000);
    finds(&mut worker, State::WontFix);
    worker.wait(10);
    assert_eq!(
        told(&worker.end(TransactionResult::Committed).writes),
        ["#1 3 open"]
    );
}

#[test]
fn a_case_is_claimed_closed_and_reopened_over_as_many_owners() {
    let mut deployment = with_a_letter(policy(&[5]));
    for (seen, next) in (1..).zip([CLAIM, Change::Release, close(), Change::Reopen]) {
        deployment.restart();
        assert_eq!(refusal(&mut deployment, "ada", change(seen, next)), None);
    }
    assert_eq!(
        told(&deployment.written),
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
fn of_two_who_claim_at_once_the_second_is_told_who_has_the_case() {
    let mut deployment = with_a_letter(policy(&[5]));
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
    assert_eq!(told(&deployment.written), ["#1 1 open", "#1 2 claimed"]);
}

#[test]
fn another_person_has_a_case_once_its_lease_has_ended() {
    let mut deployment = with_a_letter(policy(&[5]));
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
fn a_case_of_which_nothing_is_written_is_open() {
    let mut deployment = Deployment::new(policy(&[]), 1);
    assert_eq!(
        refusal(
            &mut deployment,
            "ada",
            change(1, Change::Claim(Duration::from_secs(1 << 62)))
        ),
        None
    );
    assert_eq!(told(&deployment.written), ["#1 2 claimed"]);
}

#[test]
fn a_request_that_is_quicker_than_the_verdict_of_its_dead_letter_changes_the_case_that_was_written()
{
    let mut worker = dying(Some(CaseIndex::default()));
    let (id, opened) = (
        "orders/0/0#1".parse().unwrap(),
        Timestamp::from_millis(WALL + 5_000),
    );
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
fn what_is_masked_stands_in_no_detail_and_stays_in_the_record() {
    let mut policy = once(policy(&[5]));
    policy.dead_letters.mask.pointers = vec!["/how".parse().unwrap()];
    for class in [Class::Transient, Class::Permanent] {
        let (mut worker, value) = (
            Worker::running(policy.clone()),
            Bytes::from_static(br#"{"how":"broke"}"#),
        );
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
