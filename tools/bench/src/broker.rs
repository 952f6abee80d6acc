//! Finds the process and the log files of the broker that the benchmark started.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use redrive_testkit::broker::Broker;

pub(crate) struct LocalBroker {
    pub(crate) pid: u32,
    /// Reaches the broker with a round trip of 20 ms.
    pub(crate) proxy: Option<SocketAddr>,
    data: PathBuf,
}

impl LocalBroker {
    /// Returns `None` if the broker runs in Docker or elsewhere.
    pub(crate) fn find(broker: &Broker, proxy: Option<SocketAddr>) -> Option<Self> {
        let node = broker.folder.join("node-1");
        let pid = fs::read_to_string(node.join("pid")).ok()?;
        Some(Self {
            pid: pid.trim().parse().ok()?,
            proxy,
            data: node.join("data"),
        })
    }

    /// The size of the log segments of a topic and of all topics named after it.
    pub(crate) fn bytes_in(&self, topic: &str) -> Result<f64> {
        let mut bytes = 0.0;
        for partition in fs::read_dir(&self.data)? {
            let partition = partition?;
            let name = partition.file_name();
            let rest = name.to_str().and_then(|name| name.strip_prefix(topic));
            if !rest.is_some_and(|rest| rest.starts_with(['.', '-'])) {
                continue;
            }
            for file in fs::read_dir(partition.path())? {
                let file = file?.path();
                if file.extension().is_some_and(|extension| extension == "log") {
                    // A segment has at most 2 GiB.
                    bytes += f64::from(u32::try_from(file.metadata()?.len())?);
                }
            }
        }
        Ok(bytes)
    }
}
