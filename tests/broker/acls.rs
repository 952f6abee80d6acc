//! The ACLs that `redrive acls` prints suffice on a broker that denies everything else.

mod soak;
mod trial;

use crate::dead_letters::incident::ends;
use trial::Trial;

fn assert_sufficient(role: &'static str) -> Trial {
    let trial = Trial::new(role, |_| true);
    trial
        .exercise()
        .unwrap_or_else(|symptom| panic!("{symptom}"));
    assert_eq!(trial.denials(), [""; 0]);
    trial
}

#[test]
fn a_worker_needs_no_other_acl_and_its_search_names_the_output_that_it_cannot_read() {
    let trial = assert_sufficient("worker");
    let (stdout, stderr) = ends(&trial.text("worker"), 0, "trace --key flaky");
    assert!(stdout.contains("verdict: succeeded"), "{stdout}");
    assert!(
        stderr.contains("warning: cannot read `") && stderr.contains("-out`"),
        "{stderr}"
    );
}

#[test]
fn an_operator_needs_no_other_acl() {
    assert_sufficient("operator");
}

#[test]
fn a_provisioner_needs_no_other_acl() {
    assert_sufficient("provisioner");
}
