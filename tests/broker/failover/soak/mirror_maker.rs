//! MirrorMaker 2 with the properties of docs/operations/failover.md. Two processes divide the topics, so that
//! killing one makes its topics lag.

use std::fs;

use redrive_testkit::repository_path;
use tempfile::TempDir;

use super::site::Site;
use crate::script::Script;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lagging {
    Source,
    /// All internal topics.
    State,
    Output,
}

impl Lagging {
    const fn pattern(self) -> &'static str {
        match self {
            Self::Source => "orders",
            Self::State => "shop[.].*",
            Self::Output => "orders[.]done",
        }
    }
}

/// Copies its topics, and the groups' offsets in them. It is killed on drop.
pub(super) struct MirrorMaker {
    _process: Script,
    _folder: TempDir,
}

impl MirrorMaker {
    pub(super) fn without(lagging: Lagging, from: &Site, to: &Site) -> Self {
        let key = "topics.exclude = ";
        let properties = documented(from, to);
        assert!(properties.contains(key));
        Self::start(&properties.replace(key, &format!("{key}{}, ", lagging.pattern())))
    }

    pub(super) fn only(lagging: Lagging, from: &Site, to: &Site) -> Self {
        let properties = documented(from, to);
        let topics = lagging.pattern();
        let properties = format!("{properties}main->standby.topics = {topics}\n");
        // Under the same name for the first cluster, both processes would share one configuration.
        Self::start(&properties.replace("main", "lagging"))
    }

    /// With MirrorMaker's default policy.
    pub(super) fn with_prefix(from: &Site, to: &Site) -> Self {
        Self::start(
            &documented(from, to).replace("IdentityReplicationPolicy", "DefaultReplicationPolicy"),
        )
    }

    /// From a cluster whose topics have a prefix.
    pub(super) fn back(from: &Site, to: &Site) -> Self {
        let properties = documented(from, to).replace("main", "old");
        let topics = "main[.]orders, orders[.]done, main[.]shop[.].*";
        Self::start(&format!("{properties}old->standby.topics = {topics}\n"))
    }

    fn start(properties: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let arguments = ["run", folder.path().to_str().unwrap(), properties];
        Self {
            _process: Script::run("mirror-maker", arguments),
            _folder: folder,
        }
    }
}

fn documented(from: &Site, to: &Site) -> String {
    let page = fs::read_to_string(repository_path("docs/operations/failover.md")).unwrap();
    let (_, block) = page.split_once("```properties\n").unwrap();
    let (block, _) = block.split_once("```").unwrap();
    assert!(block.contains("main:9092") && block.contains("standby:9092"));
    // These only save time: no worker for the way back, and no scan for plugins. The offsets of an
    // idle partition may not be translated until the next flush, which is a minute by default.
    let faster = "standby->main.emit.heartbeats.enabled = false\n\
                  standby.plugin.discovery = service_load\n\
                  standby.offset.flush.interval.ms = 1000\n";
    format!("{block}{faster}")
        .replace("main:9092", from.kafka.bootstrap())
        .replace("standby:9092", to.kafka.bootstrap())
}
