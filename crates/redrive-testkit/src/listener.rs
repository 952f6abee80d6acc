//! Adds listeners to the configuration of a stopped broker.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result};

use crate::cluster::CA_FILE;

/// An additional listener. With TLS, its certificate is for `localhost` and signed by [`CA_FILE`].
#[derive(Clone, Copy, Debug)]
pub struct Listener {
    pub name: &'static str,
    /// The `security.protocol`.
    pub protocol: &'static str,
    pub address: SocketAddr,
    /// The port of `localhost` that the broker advertises, such as that of a proxy.
    pub advertised_port: u16,
}

/// Adds listeners and `key=value` properties to the node whose directory is `node`.
pub(crate) fn add(node: &Path, listeners: &[Listener], properties: &[String]) -> Result<()> {
    let fixture = |name| fs::read(crate::repository_path(CA_FILE).with_file_name(name));
    let keystore = node.join("keystore.pem");
    let pem = [fixture("server.key")?, fixture("server.pem")?].concat();
    fs::write(&keystore, pem).context("writing the keystore")?;
    let path = node.join("server.properties");
    let old = fs::read_to_string(&path).context("reading a node's properties")?;
    let extend = |line: &str| {
        let entries = listeners.iter().map(|listener| {
            let name = listener.name;
            match line.split_once('=') {
                Some(("listeners", _)) => format!(",{name}://{}", listener.address),
                Some(("advertised.listeners", _)) => {
                    format!(",{name}://localhost:{}", listener.advertised_port)
                }
                Some(("listener.security.protocol.map", _)) => {
                    format!(",{name}:{}", listener.protocol)
                }
                Some(_) | None => String::new(),
            }
        });
        line.to_owned() + &entries.collect::<String>()
    };
    let mut lines: Vec<_> = old.lines().map(extend).collect();
    lines.extend_from_slice(properties);
    lines.push("ssl.keystore.type=PEM".to_owned());
    lines.push(format!("ssl.keystore.location={}\n", keystore.display()));
    fs::write(&path, lines.join("\n")).context("writing a node's properties")
}

/// The port that a listener of the node binds.
pub(crate) fn port(node: &Path, name: &str) -> Result<u16> {
    let properties = fs::read_to_string(node.join("server.properties"))?;
    let listeners = properties
        .lines()
        .filter_map(|line| line.strip_prefix("listeners="));
    let prefix = format!("{name}://");
    let address = listeners
        .flat_map(|line| line.split(','))
        .find_map(|entry| entry.strip_prefix(&prefix));
    let address: SocketAddr = address.context("no such listener")?.parse()?;
    Ok(address.port())
}
