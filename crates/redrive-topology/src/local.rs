//! Rewrites a topology file for a temporary broker on this machine.

use std::net::SocketAddr;
use std::path::Path;

use toml::{Table, Value};

use crate::compile::{read_file, unreadable};
use crate::diagnostic::Diagnostics;
use crate::environment::Environment;
use crate::kafka;
use crate::model::Topology;

/// A topology file that is valid apart from its Kafka connection settings, which are not read.
pub struct LocalTopology {
    topology: Topology,
    /// May contain secrets, so this type has no `Debug`.
    table: Table,
}

/// The addresses that replace those of the file.
#[derive(Clone, Copy, Debug)]
pub struct LocalAddresses {
    /// The only broker.
    pub broker: SocketAddr,
    /// The value of `http.listen`.
    pub listen: SocketAddr,
    /// The value of `http.admin-listen`. `None` disables the listener.
    pub admin_listen: Option<SocketAddr>,
}

impl LocalTopology {
    /// Like [`Topology::load`], but ignores `kafka.bootstrap` and `kafka.properties`.
    pub fn load(file: &Path, environment: &dyn Environment) -> Result<Self, Diagnostics> {
        let (name, text) = (file.display().to_string(), read_file(file, environment)?);
        let topology = Topology::compile_as(
            &text,
            &name,
            environment,
            None,
            kafka::read_without_connection,
        )?;
        let table = text
            .parse()
            .map_err(|error: toml::de::Error| unreadable(&name, &error.message()))?;
        Ok(Self { topology, table })
    }

    /// The topology as it is written, without bootstrap servers or client properties.
    pub const fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Returns the text of a topology file that uses `addresses`, the broker's replication
    /// defaults, no access tokens and no log level.
    pub fn to_toml(&self, addresses: LocalAddresses) -> String {
        let mut top = self.table.clone();
        top.remove("log");
        edit(&mut top, "kafka", |kafka| {
            kafka.retain(|key, _| key == "protocol");
            kafka.insert(
                "bootstrap".into(),
                vec![addresses.broker.to_string()].into(),
            );
        });
        edit(&mut top, "http", |http| {
            let admin = addresses
                .admin_listen
                .map_or("off".to_owned(), |address| address.to_string());
            http.remove("tokens-file");
            http.insert("listen".into(), addresses.listen.to_string().into());
            http.insert("admin-listen".into(), admin.into());
        });
        if let Some(Value::Table(defaults)) = top.get_mut("defaults") {
            remove_replication(defaults);
        }
        edit(&mut top, "pipeline", |pipelines| {
            for pipeline in pipelines
                .iter_mut()
                .filter_map(|(_, value)| value.as_table_mut())
            {
                remove_replication(pipeline);
                // The topics are new, and any other start could skip the first records.
                pipeline.insert("start".into(), "earliest".into());
            }
        });
        top.to_string()
    }
}

/// Changes a table, which is created if it is missing.
fn edit(parent: &mut Table, name: &str, change: impl FnOnce(&mut Table)) {
    if let Value::Table(table) = parent.entry(name).or_insert_with(|| Table::new().into()) {
        change(table);
    }
}

fn remove_replication(pipeline: &mut Table) {
    if let Some(Value::Table(topics)) = pipeline.get_mut("topics") {
        topics.remove("replication");
        topics.remove("min-isr");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Process;
    use crate::model::{AdminListen, Protocol, Start};

    const PRODUCTION: &str = "\u{feff}app = 'shop'
        log.level = 'debug'
        http = { listen = '0.0.0.0:9400', admin-listen = '0.0.0.0:9401', tokens-file = '/run/tokens' }
        defaults.topics.replication = 3
        [kafka]
        bootstrap = [{ env = 'REDRIVE_TEST_UNSET' }]
        protocol = 'consumer'
        properties.'sasl.password' = { env = 'REDRIVE_TEST_UNSET' }
        [pipeline.orders]
        source = 'orders'
        start = 'latest'
        handler.passthrough = {}
        retry.tiers = ['5s']
        topics.min-isr = 2
        workers.transaction-timeout = '20s'";

    #[test]
    fn a_production_topology_runs_locally_without_its_credentials() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, PRODUCTION).unwrap();
        let [broker, listen] = ["127.0.0.1:1", "127.0.0.1:2"].map(|text| text.parse().unwrap());
        let addresses = LocalAddresses {
            broker,
            listen,
            admin_listen: None,
        };
        let text = LocalTopology::load(file.path(), &Process)
            .unwrap()
            .to_toml(addresses);

        let Topology {
            kafka,
            http,
            pipelines,
            log_level,
            ..
        } = Topology::compile(&text, "local", &Process).unwrap();
        assert_eq!(kafka.bootstrap, ["127.0.0.1:1"]);
        assert_eq!(
            (kafka.protocol, kafka.properties.len()),
            (Protocol::Consumer, 0)
        );
        assert_eq!(
            (http.listen, http.admin_listen, http.tokens_file),
            (listen, AdminListen::Off, None)
        );
        let topics = pipelines[0].topics;
        assert_eq!(
            (topics.replication, topics.min_isr, log_level),
            (None, None, None)
        );
        assert_eq!(pipelines[0].start, Start::Earliest);
    }
}
