//! Pause and resume.

use super::deployment::*;
use super::*;
use redrive_core::operator::control::Command;

#[test]
fn a_pause_and_a_resume_survive_restarts() {
    let mut deployment = Deployment::new(
        Policy {
            concurrency: Some(1),
            ..policy(&[5])
        },
        2,
    );
    deployment.send(50);
    deployment.run(10);
    deployment.ask(Command::Pause);
    assert_eq!(deployment.run(60_000).len(), 0);
    assert_eq!(deployment.status().pause.unwrap().by.unwrap(), "ada");
    deployment.restart();
    assert_eq!(deployment.run(60_000).len(), 0);
    deployment.ask(Command::Resume);
    deployment.run(10);
    deployment.restart_gracefully();
    deployment.run(1_000);
    assert_eq!(
        (deployment.calls.len(), deployment.to(Target::Output).len()),
        (100, 100)
    );
    assert_eq!(deployment.to(Target::Audit).len(), 4);
}

#[test]
fn a_pause_requested_while_no_worker_ran_applies_before_the_first_record() {
    let mut deployment = Deployment::new(policy(&[5]), 1);
    deployment.send(5);
    (0..40).for_each(|_| deployment.ask(Command::Resume));
    deployment.ask(Command::Pause);
    deployment.restart();
    assert_eq!(deployment.run(1_000).len(), 0);
}

#[test]
fn the_pause_entry_stays_readable_and_an_unreadable_one_still_pauses() {
    let read = |value| StateEntry::read(Some(b"\0\0\0\x01o\0\0\0\x05pause"), value).unwrap();
    let pause = Pause {
        by: Some("ada".to_owned()),
        at: Some(Timestamp::from_millis(7)),
        ticket: None,
    };
    let written = pause.to_bytes();
    assert_eq!(
        read(Some(&written)),
        read(Some(b"\x01{\"at\":7,\"by\":\"ada\"}"))
    );
    assert_eq!(read(Some(&written)), StateEntry::Pause(Some(pause)));
    assert_eq!(
        read(Some(b"\x09")),
        StateEntry::Pause(Some(Pause::default()))
    );
    assert_eq!(read(None), StateEntry::Pause(None));
}
