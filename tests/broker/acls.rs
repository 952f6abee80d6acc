//! The ACLs that `redrive acls` prints suffice on a broker that denies everything else.

mod soak;
mod sources;
mod trial;

use trial::Trial;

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
