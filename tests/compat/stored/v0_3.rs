//! The state that 0.3.0 introduced. The expected values follow from `take_over::leave_state`.

use redrive_core::config::tenant::Tenant;
use redrive_core::operator::control::{self, Command};
use redrive_core::record::position::Offset;
use redrive_core::state::Keys;
use redrive_core::state::deferred::{DeferredSummary, KeyDigest, SourceId};
use redrive_core::state::guard::{MICROSECONDS_KEY, Version};
use redrive_testkit::compat::release::Release;

use super::Baseline;
use crate::decode;
use crate::records::{OFFSETS, Stored};

const RELEASED: Baseline = Baseline(Release::V0_3);
const BASE: i64 = 1_000_000_000_000;

/// The attempted version of a key, and its failed versions that are not stale.
fn attempts(tasks: &[Keys], key: &str) -> Option<(Option<i64>, Vec<i64>)> {
    tasks.iter().find_map(|task| {
        let hash = task.versions.hash(key.as_bytes());
        let attempts = task.latest.as_ref()?.attempts.get(&hash)?;
        let failed = attempts.outstanding().map(|version| version.0).collect();
        Some((attempts.floor_version().map(|version| version.0), failed))
    })
}

#[test]
fn released_deferred_records_are_restored_with_their_tenants_and_keys() {
    let (_, metadata) = RELEASED.commit(OFFSETS, "shop-customers");
    let summary = DeferredSummary::read(&metadata).unwrap();
    assert_eq!((summary.count, summary.first), (3, Offset(510)));
    let source = SourceId::new(&RELEASED.pipeline("customers").source, None);
    let restored = RELEASED.deferrals(0).restore(source, Some(summary));
    assert_eq!(restored.lost, 0);

    let found = restored.records.iter();
    let found = found.map(|record| (record.offset.0, record.tenant.as_str(), record.key));
    let expected = [
        (510, "acme", "shared"),
        (511, "globex", "shared"),
        (512, "acme", "own"),
    ];
    let digest = |key: &str| Some(KeyDigest::of(key.as_bytes()));
    let expected = expected.map(|(offset, tenant, key)| (offset, tenant, digest(key)));
    assert_eq!(Vec::from_iter(found), expected);
}

#[test]
fn a_released_pause_of_a_tenant_is_read_from_the_control_and_state_topics() {
    let source = SourceId::new(&RELEASED.pipeline("customers").source, None);
    for partition in [0, 1] {
        let paused = RELEASED.deferrals(partition).restore(source, None).paused;
        assert_eq!(Vec::from_iter(paused.iter().map(Tenant::as_str)), ["acme"]);
    }
    for request in RELEASED.topic("shop.customers.control") {
        let (_, command) = control::read(&decode::record(&request));
        assert_eq!(command, Ok(Command::PauseTenant("acme".into())));
    }
}

#[test]
fn released_attempted_versions_and_stale_records_are_restored() {
    let tasks = RELEASED.tasks("accounts");
    assert_eq!(attempts(&tasks, "unknown"), Some((Some(2), vec![2])));
    assert_eq!(attempts(&tasks, "late"), None);
    let is_late = |task: &Keys| {
        let order = task.latest.as_ref().unwrap().source_order.as_ref().unwrap();
        order.late.contains_key(&task.versions.hash(b"late"))
    };
    assert!(tasks.iter().any(is_late));
}

#[test]
fn a_released_offset_base_and_the_failed_offsets_are_restored() {
    let tasks = RELEASED.tasks("customers");
    let base = tasks[0].offsets.as_ref().unwrap().stored.unwrap();
    assert_eq!(base.version(Offset(42)), Version(BASE + 42));
    assert_eq!(base.grown_at, Offset(0));

    let retry = BASE + 513;
    let dead_letter = BASE + 514;
    assert_eq!(
        attempts(&tasks, "unknown"),
        Some((Some(retry), vec![retry]))
    );
    assert_eq!(attempts(&tasks, "dead"), Some((None, vec![dead_letter])));
    assert_eq!(attempts(&tasks, "done"), None);
}

#[test]
fn released_topology_settings_and_hashes_match_the_same_topology() {
    for pipeline in ["accounts", "customers"] {
        RELEASED.assert_same_topology(pipeline);
    }
    let is_precision = |record: &Stored| record.key.as_deref() == Some(MICROSECONDS_KEY);
    assert!(
        RELEASED
            .topic("shop.accounts.state")
            .iter()
            .any(is_precision)
    );
}
