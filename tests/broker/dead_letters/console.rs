//! An operator works through incidents in the web console, in a real browser.

mod overview;

use std::sync::atomic::{AtomicBool, Ordering};

use redrive_core::record::class::Class;

use super::incident::{Incident, NONE_FAILS};
use crate::admin_api::{AdminPort, token};
use crate::page::Browser;
use crate::process::eventually;
use crate::support::Kafka;

const MARKUP: &str = "<img src=x>";

/// Each line is a verb of `web/tests/live.js` and its argument.
fn drive(browser: &mut Browser, steps: &str) {
    for step in steps.lines().map(str::trim).filter(|step| !step.is_empty()) {
        let (verb, argument) = step.split_once(' ').unwrap();
        browser.order(verb, argument);
    }
}

fn sign_in(port: &AdminPort, user: &str) -> Browser {
    let mut browser = Browser::start();
    port.await_ready();
    browser.order("open", &format!("http://{}/", port.probes.address()));
    drive(
        &mut browser,
        &format!("fill Token={}\nclick Sign in", token(user)),
    );
    browser
}

/// Sends records whose key is their value.
fn send(incident: &Incident, values: &[&str]) {
    let records = values
        .iter()
        .map(|value| (Some(value.as_bytes()), Some(value.as_bytes())));
    let source = incident.fixture.source();
    Kafka::shared().produce(source, None, &Vec::from_iter(records));
}

#[test]
fn an_incident_is_worked_without_a_terminal_and_its_history_survives_a_restart() {
    static IS_FIXED: AtomicBool = AtomicBool::new(false);
    let port = AdminPort::new();
    let mut incident = Incident::begin(1, |draft| port.add_to(draft.tiers(&["30m"])));
    incident.set_failures(|value| match value {
        _ if IS_FIXED.load(Ordering::Relaxed) => None,
        "broken" => Some(Class::Permanent),
        value => value.contains(MARKUP).then_some(Class::Transient),
    });
    let mut browser = sign_in(&port, "olga");
    drive(&mut browser, "see ● Live .* Healthy .* History");

    incident.send(20);
    send(&incident, &[MARKUP]);
    drive(
        &mut browser,
        &format!(
            "see Retry tiers .*1 waiting .* Failures from
            fill Find a record={MARKUP}
            click Search
            see Searched .* 1 record found .* Waiting, due in .* written to the source
            click Open the waiting record
            see All 1 that match .* {MARKUP} .* cannot ship {MARKUP}
            fill Find a record=order-7
            click Search
            see 1 record found .* Succeeded
            click Status
            click Pause
            see Paused now: 0 of 1 task
            fill Ticket=OPS-1
            click Pause all tasks
            see Paused 1 task"
        ),
    );
    let calls = incident.calls().len();
    send(&incident, &["broken", "late"]);
    drive(
        &mut browser,
        r"click Back to the status
        see ≤ 2 due .* Paused · task 0 · by olga .* Lag from \d\d:\d\d:\d\d until now .* Paused from
        screenshot live-pipeline
        click ≤ 2 due
        see source records have no outcome yet.* broken .* late",
    );
    assert_eq!(incident.calls().len(), calls, "a pause stops the calls");
    drive(
        &mut browser,
        "click Status
        click Resume
        click Resume all tasks
        see Resumed 1 task",
    );
    incident.await_dead_letters(1);

    IS_FIXED.store(true, Ordering::Relaxed);
    drive(
        &mut browser,
        "click Status
        click Retry all now
        see 1 would be retried now
        click Retry 1
        see Sent for a retry: 1 record
        click Status
        click 1 open
        click Replay
        fill Ticket=OPS-1
        click Preview
        click Replay 1
        see Done 1 of 1 sent .* 1 recovered
        click Status
        see Healthy No problems .* 0 due .* 0 waiting",
    );
    assert_eq!(incident.fixture.outputs().len(), 23);
    let audit = incident.audit();
    for action in ["pause", "resume", "expedite", "replay"] {
        assert!(audit.contains(&format!("{action} obeyed")), "{audit:?}");
    }

    incident.restart();
    port.await_ready();
    drive(
        &mut browser,
        "reload -\nsee Lag from .* Failures from .* Paused from",
    );
    browser.close();
}

#[test]
fn held_keys_retries_time_ranges_and_losses_are_handled_in_the_browser() {
    let port = AdminPort::new();
    let mut incident = Incident::begin(1, |draft| {
        let order =
            "guard = 'contiguous'\nversion = { json = '/v' }\nfirst = 1\ngap-timeout = '10m'\n";
        let draft = draft.tiers(&["30m"]).key("decode", "'json'");
        port.add_to(draft.order(order))
    });
    let kafka = Kafka::shared();
    let source = incident.fixture.pipeline.source.to_string();
    let send = |key: &str, version: u32| {
        let value = format!(r#"{{"v":{version},"of":"{key}"}}"#);
        kafka.produce(
            &source,
            None,
            &[(Some(key.as_bytes()), Some(value.as_bytes()))],
        );
    };
    incident.set_failures(|value| value.contains("flaky").then_some(Class::Transient));
    for (key, version) in [(MARKUP, 1), (MARKUP, 3), ("flaky", 1)] {
        send(key, version);
    }
    let mut browser = sign_in(&port, "ada");
    drive(
        &mut browser,
        &format!(
            "click 1 behind their keys
            see {MARKUP} task 0.* 1 record .* version 2 is missing
            click Skip to version 2
            see versions of {MARKUP} up to 2
            click Skip to 2
            see count as applied. Back
            click Waiting
            check Select {source}/0/2
            click Cancel
            see 1 would be cancelled .* Later versions of these keys stay blocked
            click Cancel 1
            see Cancelled: 1 record"
        ),
    );
    eventually("the held record is released", || {
        incident.fixture.outputs().len() == 2
    });
    eventually("the retry is cancelled", || {
        incident.states()["cancelled"] == 1
    });
    incident.set_failures(NONE_FAILS);
    drive(
        &mut browser,
        "click Status
        click Resend a time range
        fill Since=1h
        fill Only this key=flaky
        fill Ticket=OPS-2
        click Preview
        click Resend 1
        see Done 1 of 1 sent",
    );
    assert_eq!(incident.fixture.outputs().len(), 3);

    incident.restart_after(|_| {
        send("lost", 1);
        kafka.delete_before(&source, 0, 4);
    });
    drive(
        &mut browser,
        "click Status
        click Acknowledge the loss
        click Acknowledge
        see Acknowledged the loss of 1 task
        click Status
        see ^(?!.*(Records lost|Lost · task)).* Retry tiers",
    );
    browser.close();
}
