//! What the offset metadata says about deferred records, after others have changed Kafka.

use super::isolation::{backlog, records};
use super::run::Run;
use super::{Incident, Plan, Response};
use crate::scenarios::SECOND;

/// One partition with these records of one tenant, whose calls all fail.
fn plan(count: usize, incidents: Vec<(u64, Incident)>) -> Plan {
    let mut all = records(backlog(0, count));
    all.iter_mut().for_each(|record| record.partition = 0);
    Plan {
        incidents,
        until: 33 * SECOND,
        ..Plan::new(all, |record, _| match record.tenant {
            Some(0) => Response::Status(503),
            _ => Response::USUAL,
        })
    }
}

#[test]
fn deleted_records_of_a_paused_tenant_are_reported_at_once_and_together() {
    let incidents = vec![(0, Incident::Pause(0)), (30 * SECOND, Incident::Retention)];
    let plan = plan(500, incidents);
    let world = Run::new(&plan);
    assert_eq!(world.history.lost, 500);
    assert_eq!(world.history.loss_reports, [500]);
    assert_eq!(world.deferred(), None);
}

#[test]
fn deleted_records_of_a_failing_tenant_are_reported_at_once_and_together() {
    // At 30 s one record waits in memory for a probe, and is lost only once it is deferred again.
    for (second, in_memory) in [(30, 1), (31, 0)] {
        let mut plan = plan(5_000, vec![(second * SECOND, Incident::Retention)]);
        // Another tenant's response shows that the handler is up.
        plan.records[0].tenant = Some(1);
        plan.until = 45 * SECOND;
        let world = Run::new(&plan);
        let lost = world.history.lost;
        let reports = &world.history.loss_reports;
        assert!(
            lost > 4_900 && reports[0] + in_memory >= lost,
            "{lost}: {reports:?}"
        );
        assert_eq!(reports.iter().sum::<u64>(), lost);
        // Its retries are stored in the state topic, and stay.
        assert_eq!(world.restore().records.iter().count(), 0);
    }
}

#[test]
fn a_worker_restores_the_count_that_another_client_has_overwritten() {
    let incidents =
        [Incident::ForeignCommit, Incident::Kill(0)].map(|incident| (30 * SECOND, incident));
    let plan = plan(50, [&[(0, Incident::Pause(0))], &incidents[..]].concat());
    let world = Run::new(&plan);
    let deferred = world.deferred();
    assert_eq!(deferred.map(|summary| summary.count), Some(50));
}
