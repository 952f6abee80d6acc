//! The user's handler process.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;
use std::{io, thread};

use anyhow::{Result, bail};
use url::{Host, Url};

use super::InvalidInput;
use super::interrupt::{Interrupt, POLL_INTERVAL};
use super::process_group::ProcessGroup;
use crate::cli::{print_stderr, progress};
use redrive_topology::model::{HandlerSpec, Pipeline};

/// A connection to the loopback interface takes far less.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(in crate::cli) struct Handler {
    /// `None` if there is no command, or if it has exited.
    process: Option<ProcessGroup>,
    /// Empty unless the handler's URL refers to this machine.
    addresses: Vec<SocketAddr>,
}

impl Handler {
    /// Starts `command`, unless it is empty. Its output goes to stderr.
    pub(in crate::cli) fn start(
        command: &[OsString],
        pipeline: &Pipeline,
    ) -> Result<Self, InvalidInput> {
        let addresses = match &pipeline.handler {
            HandlerSpec::Http(http) => loopback_addresses(&http.url.plain),
            HandlerSpec::Passthrough(_) | HandlerSpec::Rust { .. } => Vec::new(),
        };
        let mut handler = Self {
            process: None,
            addresses,
        };
        let Some((program, arguments)) = command.split_first() else {
            return Ok(handler);
        };
        if let Some(port) = handler.port()
            && handler.is_listening()
        {
            return Err(InvalidInput(format!(
                "the handler's port {port} is already in use\nhint: stop the other process or change the \
                 handler's URL; if your handler is already running, omit the command"
            )));
        }
        handler.spawn(Command::new(program).args(arguments))?;
        Ok(handler)
    }

    /// Starts a team's own consumer, unless `command` is empty.
    pub(super) fn start_consumer(
        &mut self,
        command: &[OsString],
        broker: SocketAddr,
    ) -> Result<(), InvalidInput> {
        let Some((program, arguments)) = command.split_first() else {
            return Ok(());
        };
        self.spawn(
            Command::new(program)
                .args(arguments)
                .env("KAFKA_BOOTSTRAP_SERVERS", broker.to_string()),
        )
    }

    fn spawn(&mut self, command: &mut Command) -> Result<(), InvalidInput> {
        progress::share_terminal();
        let process = ProcessGroup::spawn(command.stdout(io::stderr()));
        let program = command.get_program();
        self.process = Some(process.map_err(|error| {
            let hint = if program.as_encoded_bytes().contains(&b' ') {
                "pass the program and its arguments as separate words, such as `-- npm start`"
            } else {
                "check the working directory, and install the handler's dependencies"
            };
            InvalidInput(format!(
                "cannot start the handler command `{}`: {error}\nhint: {hint}",
                program.display()
            ))
        })?);
        Ok(())
    }

    /// Waits until the handler's port accepts connections. Without a command, it only warns.
    pub(in crate::cli) fn wait_until_listening(
        &mut self,
        interrupt: &Interrupt,
        limit: Duration,
    ) -> Result<()> {
        self.check()?;
        let Some(port) = self.port() else {
            return Ok(());
        };
        if self.is_listening() {
            return Ok(());
        }
        if self.process.is_none() {
            print_stderr(format_args!(
                "warning: nothing listens on the handler's port {port}\nhint: start the handler, or pass its \
                 command after `--`"
            ));
            return Ok(());
        }
        print_stderr(format_args!(
            "waiting for the handler to listen on port {port}"
        ));
        let mut waited = Duration::ZERO;
        while !self.is_listening() {
            if waited >= limit {
                bail!(
                    "the handler does not listen on port {port} after {limit:?}
hint: check that \
                     it uses the port of `handler.http.url`"
                );
            }
            waited += POLL_INTERVAL;
            interrupt.check()?;
            self.check()?;
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Fails once, after the command has exited.
    pub(in crate::cli) fn check(&mut self) -> Result<()> {
        if let Some(process) = &mut self.process
            && let Some(status) = process.try_wait()?
        {
            self.process = None;
            bail!(
                "the handler command exited ({status})\nhint: see its output above, and check that its dependencies are installed"
            );
        }
        Ok(())
    }

    fn port(&self) -> Option<u16> {
        self.addresses.first().map(SocketAddr::port)
    }

    fn is_listening(&self) -> bool {
        let accepts = |address| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok();
        self.addresses.iter().any(accepts)
    }
}

/// Empty unless `url` refers to this machine.
pub(in crate::cli) fn loopback_addresses(url: &str) -> Vec<SocketAddr> {
    let Ok(url) = Url::parse(url) else {
        return Vec::new();
    };
    let hosts: Vec<IpAddr> = match url.host() {
        Some(Host::Domain("localhost")) => {
            vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
        }
        Some(Host::Ipv4(address)) => vec![address.into()],
        Some(Host::Ipv6(address)) => vec![address.into()],
        Some(Host::Domain(_)) | None => Vec::new(),
    };
    hosts
        .into_iter()
        .filter(|host| host.is_loopback() || host.is_unspecified())
        .filter_map(|host| Some(SocketAddr::new(host, url.port_or_known_default()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_of_this_machine_are_awaited() {
        let addresses = |url| format!("{:?}", loopback_addresses(url));
        assert_eq!(
            addresses("http://localhost:81/a"),
            "[127.0.0.1:81, [::1]:81]"
        );
        assert_eq!(addresses("https://127.0.0.1/a"), "[127.0.0.1:443]");
        assert_eq!(addresses("http://orders.example/a"), "[]");
        assert_eq!(addresses("http://192.0.2.1/a"), "[]");
    }
}
