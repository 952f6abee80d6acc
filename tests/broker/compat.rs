//! Compatibility with the releases, as far as it needs a broker. See `docs/operations/compatibility.md`.

use std::path::Path;

use redrive_testkit::compat::release::Release;
use redrive_testkit::compat::{facts, interface};

use crate::support::Kafka;

#[test]
fn released_routes_exit_codes_json_fields_and_metrics_still_exist() {
    let released = facts::load(Release::WITH_INTERFACES, "interface.json");
    let binary = Path::new(env!("CARGO_BIN_EXE_redrive"));
    let scenario = interface::scenario(Release::LATEST, binary, &Kafka::shared().name("compat"));
    facts::assert_kept(
        &released,
        &interface::exercise(&scenario, Release::LATEST, Some(&released), || ()),
    );
}
