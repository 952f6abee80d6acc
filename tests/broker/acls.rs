//! The ACLs that `redrive acls` prints suffice on a broker that denies everything else.

mod soak;
mod sources;
mod trial;

use trial::{Trial, succeeds};

use crate::authorizer::locked_broker;
use crate::binary::Binary;
use crate::control::redrive;
use crate::process::eventually;

fn assert_sufficient(trial: Trial) -> Trial {
    trial
        .exercise()
        .unwrap_or_else(|symptom| panic!("{symptom}"));
    assert_eq!(trial.denials(), [""; 0]);
    trial
}

#[test]
fn a_worker_needs_no_other_acl() {
    assert_sufficient(Trial::new("worker", |_| true));
}

#[test]
fn an_operator_needs_no_other_acl() {
    assert_sufficient(Trial::new("operator", |_| true));
}

#[test]
fn a_provisioner_needs_no_other_acl() {
    assert_sufficient(Trial::new("provisioner", |_| true));
}

#[test]
fn without_alter_a_worker_keeps_running_and_names_the_command() {
    let kafka = locked_broker();
    let acls = Trial::new("worker", |_| false).acls();
    let trial = Trial::new("worker", |at| acls[at]["operation"] != "alter");
    let [worker, admin] = ["worker", "admin"].map(|user| trial.text(user));
    succeeds(&admin, "topics apply").unwrap();
    let source = trial.topic("-in");
    kafka.grow(&source, 2);
    let send = |partition| kafka.produce(&source, Some(partition), &[(None, Some(&b"{}"[..]))]);

    let process = Binary::run(&worker, 0);
    send(0);
    eventually("the old partition continues", || trial.count("-out") == 1);
    eventually("`status` names the ACL and the command", || {
        let status = redrive(&admin, &["status"]).1;
        status.contains("grant the workers Alter") && status.contains("redrive topics grow p")
    });
    assert!(redrive(&worker, &["doctor"]).1.contains("lacks ALTER"));

    succeeds(&admin, "topics grow p").unwrap();
    send(1);
    eventually("the new partition is read", || trial.count("-out") == 2);
    eventually("nothing is blocked", || succeeds(&admin, "status").is_ok());
    assert_eq!(process.end().code(), Some(0));
}
