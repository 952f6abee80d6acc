//! One broker with ACLs and a listener for each way to connect, and topologies that use them.

use std::process::{Command, Stdio};
use std::time::Duration;

use redrive_testkit::cluster::CA_FILE;
use redrive_testkit::listener::Listener;
use redrive_testkit::{delay, repository_path};
use tempfile::NamedTempFile;

use crate::authorizer::ACL_PROPERTIES;
use crate::support::Kafka;
use crate::support::Launcher;
use crate::topology::TopologyBuilder;
use redrive_testkit::port::free_address;
use std::net::SocketAddr;
use std::sync::LazyLock;

/// The password of the user `shop`.
pub(super) const PASSWORD: &str = "made-up-password";

/// The name and the `security.protocol` of each listener.
const LISTENERS: [(&str, &str); 5] = [
    ("TLS", "SSL"),
    ("MTLS", "SSL"),
    ("LOGIN", "SASL_SSL"),
    ("OAUTH", "SASL_SSL"),
    ("MISADVERTISED", "PLAINTEXT"),
];

pub(crate) struct SecuredBroker {
    /// Its own bootstrap address is a plaintext listener.
    pub(crate) kafka: Kafka,
    password: NamedTempFile,
}

impl SecuredBroker {
    pub(crate) fn shared() -> &'static Self {
        static BROKER: LazyLock<SecuredBroker> = LazyLock::new(|| {
            let start = |launcher| {
                SecuredBroker::start(launcher, |listener, address| match listener {
                    // Nothing listens on this port.
                    "MISADVERTISED" => 1,
                    _ => address.port(),
                })
            };
            SecuredBroker::of(Kafka::long_lived("secured", &[], start))
        });
        &BROKER
    }

    /// Starts a dedicated broker whose listener `LOGIN` has this round trip. Also returns its address.
    pub(super) fn distant(round_trip: Duration) -> (Self, String) {
        let mut login_port = 0;
        let kafka = Self::start(Launcher::dedicated(), |listener, address| match listener {
            "LOGIN" => {
                login_port = delay::proxy(address, round_trip).unwrap().port();
                login_port
            }
            _ => address.port(),
        });
        (Self::of(kafka), format!("localhost:{login_port}"))
    }

    /// The bootstrap address of a listener.
    pub(super) fn address(&self, listener: &str) -> String {
        format!("localhost:{}", self.kafka.listener_port(listener))
    }

    /// Adds the properties of a valid SASL/PLAIN login over TLS.
    pub(super) fn with_login(&self, draft: TopologyBuilder) -> TopologyBuilder {
        let password = format!("{{ file = {:?} }}", self.password.path());
        with_tls(draft, "SASL_SSL")
            .property("sasl.mechanism", "'PLAIN'")
            .property("sasl.username", "'shop'")
            .property("sasl.password", &password)
    }

    fn of(kafka: Kafka) -> Self {
        Self {
            kafka,
            password: file_with(PASSWORD),
        }
    }

    /// `advertise` chooses the advertised port of a listener from its name and address.
    fn start(launcher: Launcher, mut advertise: impl FnMut(&str, SocketAddr) -> u16) -> Kafka {
        let kafka = launcher.start(Vec::new(), &ACL_PROPERTIES);
        let listeners = LISTENERS.map(|(name, protocol)| {
            let address = free_address();
            Listener {
                name,
                protocol,
                address,
                advertised_port: advertise(name, address),
            }
        });
        kafka.add_listeners(&listeners, &properties());
        kafka
    }
}

/// Adds this `security.protocol`, and trusts the broker's certificate authority.
pub(super) fn with_tls(draft: TopologyBuilder, protocol: &str) -> TopologyBuilder {
    draft
        .property("security.protocol", &format!("{protocol:?}"))
        .property(
            "ssl.ca.location",
            &format!("{:?}", repository_path(CA_FILE)),
        )
}

pub(super) fn file_with(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

/// Runs a command on a topology. Returns its exit code, and its stdout followed by its stderr.
pub(super) fn redrive(topology: &str, arguments: &str) -> (i32, String) {
    let file = file_with(topology);
    let output = Command::new(env!("CARGO_BIN_EXE_redrive"))
        .args(arguments.split(' '))
        .env("REDRIVE_TOPOLOGY", file.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

fn properties() -> Vec<String> {
    let security = "org.apache.kafka.common.security";
    vec![
        "sasl.enabled.mechanisms=PLAIN".to_owned(),
        "listener.name.mtls.ssl.client.auth=required".to_owned(),
        "ssl.truststore.type=PEM".to_owned(),
        format!(
            "ssl.truststore.location={}",
            repository_path(CA_FILE).display()
        ),
        // Accepts unsigned tokens, and closes a connection whose token has expired.
        "listener.name.oauth.sasl.enabled.mechanisms=OAUTHBEARER".to_owned(),
        "listener.name.oauth.oauthbearer.connections.max.reauth.ms=3600000".to_owned(),
        format!(
            "listener.name.oauth.oauthbearer.sasl.jaas.config={security}.oauthbearer.OAuthBearerLoginModule \
             required unsecuredLoginStringClaim_sub=\"broker\";"
        ),
        format!(
            "listener.name.login.plain.sasl.jaas.config={security}.plain.PlainLoginModule \
             required user_shop=\"{PASSWORD}\";"
        ),
    ]
}
