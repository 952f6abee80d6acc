//! The ACLs that `redrive acls` prints suffice on a broker that denies everything else.

mod soak;
mod sources;
mod trial;

use crate::dead_letters::incident::ends;
use trial::Trial;

fn assert_sufficient(trial: Trial) -> Trial {
    trial
        .exercise()
        .unwrap_or_else(|symptom| panic!("{symptom}"));
    assert_eq!(trial.denials(), [""; 0]);
    trial
}

#[test]
fn a_worker_needs_no_other_acl_and_its_search_names_the_output_that_it_cannot_read() {
    let trial = assert_sufficient(Trial::new("worker", |_| true));
    let (stdout, stderr) = ends(&trial.text("worker"), 0, "trace --key flaky");
    assert!(stdout.contains("verdict: succeeded"), "{stdout}");
    assert!(
        stderr.contains("warning: cannot read `") && stderr.contains("-out`"),
        "{stderr}"
    );
}

#[test]
fn an_operator_needs_no_other_acl() {
    assert_sufficient(Trial::new("operator", |_| true));
}

#[test]
fn a_provisioner_needs_no_other_acl() {
    assert_sufficient(Trial::new("provisioner", |_| true));
}
