//! The compiled topology. Only the compiler constructs one, so it is always valid.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::model::restart_only::RestartOnlyValues;
use redrive_core::config::policy::Policy;
use redrive_core::record::filter::Filter;
use redrive_core::record::filter::RecordPart;
use redrive_core::record::position::{Lane, TierIndex, TopicName};
use redrive_core::text::url;
use redrive_core::time::Timestamp;

pub use accepted::{Accepted, BodyField, JobName, JobRule, Poll, PollMeaning, PollUrl};
pub use assumption::Assumption;
pub use http_handler::{
    CloudEvents, FRAMING_HEADERS, HttpHandler, HttpProtocol, IDENTITY_HEADERS, OutputHeaders,
};
pub use id_basis::IdBasis;
pub use login::{ClientAuth, ClientCertificate, ClientLogin, OAuth2, Proxy};
pub use oidc::{Oidc, OidcRoles};
pub use payload::{Auth, Body, Format, OutputSchema, Payload, RootBytes, SchemaRegistry, Unwrap};
pub use route::{Placeholder, Route};
pub use telemetry::{LogLevel, Tracing};
pub use topic_config::{Override, TopicConfig, TopicOverrides};
pub use verify::{Verify, VerifyMethod, VerifyStatus};

mod accepted;
mod assumption;
mod http_handler;
mod id_basis;
mod login;
mod oidc;
mod payload;
pub(crate) mod restart_only;
mod route;
mod telemetry;
mod topic_config;
mod verify;

/// One deployment: the Kafka connection and the pipelines.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The prefix of every internal topic, consumer group and transactional id.
    pub app: String,
    /// The Kafka connection settings.
    pub kafka: Kafka,
    /// The HTTP listeners.
    pub http: Http,
    /// The audit topic, shared by all pipelines. It has one partition.
    pub audit: OwnTopic,
    /// The topic of worker heartbeats, shared by all pipelines. It has one partition.
    pub bulletins: OwnTopic,
    /// The topic of replay jobs and their progress, shared by all pipelines. It has one partition.
    pub jobs: OwnTopic,
    /// The pipelines, in the order of the file.
    pub pipelines: Vec<Pipeline>,
    /// The log level from the file. If `None`, the command line sets it.
    pub log_level: Option<LogLevel>,
    /// The span export settings. `None` disables tracing.
    pub tracing: Option<Tracing>,
    /// The schema registry, if one is configured.
    pub schema_registry: Option<Arc<SchemaRegistry>>,
    /// The hexadecimal SHA-256 of the file's text. Referenced variables and files are not included.
    pub sha256: String,
    /// The memory budget of one process, in bytes. If `None`, it follows the cgroup's limit.
    pub memory_budget: Option<u64>,
    /// The values that need a restart to change.
    pub(crate) fixed: RestartOnlyValues,
}

/// Kafka connection settings.
#[derive(Clone, Debug)]
pub struct Kafka {
    /// The bootstrap servers, as `host:port`.
    pub bootstrap: Vec<String>,
    /// The consumer group protocol.
    pub protocol: Protocol,
    /// Additional client properties. Those that redrive's guarantees depend on are rejected.
    pub properties: BTreeMap<String, Text>,
}

impl Kafka {
    /// The codec that the user chose, under any name that librdkafka accepts for it.
    pub fn compression(&self) -> Option<&str> {
        let names = [
            "compression.type",
            "compression.codec",
            "topic.compression.type",
            "topic.compression.codec",
        ];
        names
            .iter()
            .find_map(|name| self.properties.get(*name))
            .map(|codec| codec.plain.as_str())
    }
}

/// The consumer group rebalance protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Client-side assignment. Each member sets its own session timeout.
    Classic,
    /// Incremental broker-side assignment (KIP-848). The broker sets the session timeout.
    Consumer,
}

/// A configuration string that may be secret. `Debug` and `Display` mask secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct Text {
    /// The unmasked text.
    pub plain: String,
    /// Whether the text may be displayed.
    pub shown: Shown,
}

/// How a string is displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// Displayed verbatim.
    Plain,
    /// Displayed as `***`.
    Masked,
    /// A URL that is written in the file. Its query is displayed as `***`.
    WithoutQuery,
    /// A URL from a variable or a file. Its path and its query are displayed as `***`.
    HostOnly,
}

impl Text {
    /// A URL that is written in the file.
    pub fn url(url: &str) -> Self {
        Self {
            plain: url.to_owned(),
            shown: Shown::WithoutQuery,
        }
    }

    /// The part that is not displayed.
    pub fn hidden(&self) -> &str {
        let plain = self.plain.as_str();
        match self.shown {
            Shown::Plain => "",
            Shown::Masked => plain,
            Shown::WithoutQuery => plain.split_once('?').map_or("", |(_, query)| query),
            Shown::HostOnly => plain.split_at(url::origin(plain).len()).1,
        }
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shown {
            Shown::Plain => f.write_str(&self.plain),
            Shown::Masked => f.write_str("***"),
            Shown::WithoutQuery => match self.plain.split_once('?') {
                Some((address, _)) => write!(f, "{address}?***"),
                None => f.write_str(&self.plain),
            },
            Shown::HostOnly => f.write_str(&url::host_only(&self.plain)),
        }
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

/// The HTTP listener settings.
#[derive(Clone, Debug)]
pub struct Http {
    /// The address for probes, metrics and the web UI.
    pub listen: SocketAddr,
    /// Whether due lag is also exported under the metric names of kafka-lag-exporter.
    pub compat: bool,
    /// The address for the dead letter admin API and its web UI.
    pub admin_listen: AdminListen,
    /// The access tokens for the admin API. Without them, any local client has access.
    pub tokens_file: Option<PathBuf>,
    /// Sign-in on the admin port.
    pub oidc: Option<Oidc>,
}

/// The address of the admin listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminListen {
    /// The listener is disabled.
    Off,
    /// The default address, used unless another process has bound it.
    IfFree(SocketAddr),
    /// An explicitly configured address.
    At(SocketAddr),
}

/// A source topic, a handler, an optional output, a consumer group and the internal topics. It has
/// everything that the pipeline's engine, codec and handler are built from.
#[derive(Clone, Debug)]
pub struct Pipeline {
    /// The name of the app that it belongs to.
    pub app: String,
    /// The name in the topology file.
    pub name: String,
    /// The consumer group: `<app>.<name>`, with the [stored name](Self::stored_name).
    pub group: String,
    /// The pipelines outside the file that this one does not continue, although they have read its source.
    pub separate_from: Vec<String>,
    /// The source topic.
    pub source: TopicName,
    /// The start position when there are no committed offsets.
    pub start: Start,
    /// How records are decoded and results are encoded.
    pub payload: Payload,
    /// Only records that match it reach the handler.
    pub filter: Option<Filter>,
    /// How tenants are named. It is set together with their limits in the policy.
    pub tenants: Option<TenantSettings>,
    /// The handler that processes the records.
    pub handler: HandlerSpec,
    /// The settings for the engine.
    pub policy: Policy,
    /// The retry tiers, one for each delay of `policy.schedule` and in the same order.
    pub tiers: Vec<Tier>,
    /// Tiers with a custom topic name that are not in the retry schedule. They are drained if they
    /// exist.
    pub retired: Vec<Tier>,
    /// Tiers that exist in Kafka but are not in the retry schedule. They are read and never
    /// written. They are discovered at run time; see [`Pipeline::draining`].
    pub drained: Vec<Tier>,
    /// The dead letter topic.
    pub dead_letter: OwnTopic,
    /// The state topic.
    pub state: OwnTopic,
    /// The topic of the control lane.
    pub control: OwnTopic,
    /// The topic of the replay lane.
    pub replay: OwnTopic,
    /// The topic of case changes and control responses.
    pub cases: OwnTopic,
    /// The settings for creating internal topics.
    pub topics: TopicSettings,
    /// The worker threads and group settings.
    pub workers: Workers,
}

/// The settings of a pipeline's tenants that need a restart. The policy has the limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantSettings {
    /// The part of a record that names its tenant.
    pub key: RecordPart,
    /// Whether metrics and other responses that need no login show the names.
    pub exposes_names: bool,
}

/// One tier of the retry schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tier {
    /// The lane label, such as `retry.5s`.
    pub label: String,
    /// How long a record waits in this tier.
    pub delay: Duration,
    /// The retry topic.
    pub topic: OwnTopic,
}

/// An internal topic, which redrive owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnTopic {
    /// The name in Kafka.
    pub name: TopicName,
    /// The cleanup policy.
    pub cleanup: Cleanup,
}

/// The cleanup policy of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    /// `delete`, with this minimum retention.
    Delete(Duration),
    /// `compact`: the latest record of each key is kept.
    Compact,
    /// `compact,delete`, with this minimum retention.
    CompactDelete(Duration),
}

/// The settings for creating internal topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSettings {
    /// The replication factor, or `None` for the broker's default.
    pub replication: Option<u16>,
    /// `min.insync.replicas`, or `None` for the broker's default.
    pub min_isr: Option<u16>,
    pub inherited: Inherited,
    /// The overrides of `topics.config`.
    pub config: TopicConfig,
    /// The topics that the pipeline may stop using, whatever they still hold.
    pub abandoned: Vec<TopicName>,
}

/// The settings that the topology leaves out. Internal topics get at least what their source has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inherited {
    pub replication: bool,
    pub min_isr: bool,
    /// The retention of waiting records.
    pub retention: bool,
}

/// The start position of a pipeline whose group has no committed offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// The log start offset.
    Earliest,
    /// The log end offset, resolved once.
    Latest,
    /// The first record at or after this time.
    At(Timestamp),
    /// The committed offsets of a consumer group. There is at least one, and only with `sources` more.
    Group(Vec<String>),
}

impl Start {
    /// The groups of `start = { group = … }`, if any.
    pub fn groups(&self) -> &[String] {
        match self {
            Self::Group(groups) => groups,
            Self::Earliest | Self::Latest | Self::At(_) => &[],
        }
    }
}

/// The handler of a pipeline and its settings.
#[derive(Clone, Debug)]
pub enum HandlerSpec {
    /// An HTTP endpoint.
    Http(Box<HttpHandler>),
    /// Copies the value to the output. Has failure injection rules for tests and demos.
    Passthrough(Passthrough),
    /// A handler written in Rust, registered under this name.
    Rust {
        /// The registered name.
        name: String,
    },
}

impl HandlerSpec {
    /// Returns the settings of an HTTP handler.
    pub fn http(&self) -> Option<&HttpHandler> {
        match self {
            Self::Http(http) => Some(http),
            Self::Passthrough(_) | Self::Rust { .. } => None,
        }
    }

    /// Returns the verify endpoint, if the handler has one.
    pub fn verify(&self) -> Option<&Verify> {
        self.http()?.verify.as_ref()
    }

    /// Returns the routes. Only an HTTP handler has any.
    pub fn routes(&self) -> &[Route] {
        self.http().map_or(&[], |http| &http.routes)
    }
}

/// A bearer token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Token {
    /// A token that is read once at startup.
    Fixed(Text),
    /// A token file, re-read when the handler responds with 401 or 403.
    File(PathBuf),
}

/// A handler for tests and demos that copies the value to the output.
#[derive(Clone, Debug, Default)]
pub struct Passthrough {
    /// Failure injection rules. The first match wins.
    pub fail: Vec<FailRule>,
}

/// A failure injection rule of the passthrough handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailRule {
    /// The key prefix to match. An empty prefix matches all records.
    pub key_prefix: Vec<u8>,
    /// The last attempt that fails, or `None` to fail every attempt.
    pub attempts: Option<u32>,
    /// The class of the failure.
    pub class: redrive_core::record::class::Class,
    /// The reason of the failure.
    pub reason: redrive_core::record::class::ReasonName,
    /// The delay before the failure.
    pub after: Duration,
}

/// Threads and timeouts of a pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Workers {
    /// Worker threads in this process.
    pub threads: usize,
    /// The group session timeout. With [`Protocol::Consumer`], this is Kafka's default until the
    /// actual value is read from the brokers.
    pub session_timeout: Duration,
    /// Whether group membership is static or dynamic.
    pub membership: Membership,
    /// Whether static membership applies only if the process's instance is named explicitly.
    pub static_needs_name: bool,
}

/// How a worker rejoins its consumer group after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// As a new member. The old member's partitions are reassigned when it leaves or its session
    /// expires.
    Dynamic,
    /// As the same member (KIP-345), which gets its partitions back immediately.
    Static,
}

impl Pipeline {
    /// The name in its group, default topic names, ids, heartbeats, replay jobs and audit records. A
    /// rename does not change it.
    pub fn stored_name(&self) -> &str {
        self.policy.renamed_from.as_deref().unwrap_or(&self.name)
    }

    /// Whether `source` or `sources` names this topic.
    pub fn has_source(&self, topic: &TopicName) -> bool {
        match &self.policy.sources {
            Some(sources) => sources.matches(topic.as_str()),
            None => *topic == self.source,
        }
    }

    /// The main output topic.
    pub const fn output(&self) -> Option<&TopicName> {
        self.policy.outputs.main.as_ref()
    }

    /// Returns the label of a lane, such as `source`, `control` or `retry.5s`.
    pub fn label_of(&self, lane: Lane) -> &str {
        match lane {
            Lane::Source => "source",
            Lane::Control => "control",
            Lane::Held => "held",
            Lane::Replay => "replay",
            Lane::Tier(tier) => self.tier(tier).map_or("retry", |tier| &tier.label),
        }
    }

    /// The topic of a lane of this pipeline.
    pub fn topic_of(&self, lane: Lane) -> &TopicName {
        match lane {
            Lane::Source | Lane::Held => &self.source,
            Lane::Control => &self.control.name,
            Lane::Replay => &self.replay.name,
            Lane::Tier(tier) => self
                .tier(tier)
                .map_or(&self.source, |tier| &tier.topic.name),
        }
    }

    /// Returns this pipeline with `tiers` set as the tiers to drain.
    #[must_use]
    pub fn draining(mut self, tiers: Vec<Tier>) -> Self {
        let ladder = self.tiers.iter();
        self.policy.tiers = ladder
            .chain(&tiers)
            .map(|tier| tier.topic.name.clone())
            .collect();
        self.policy.draining = tiers.iter().map(|tier| tier.delay).collect();
        self.drained = tiers;
        self
    }

    fn tier(&self, tier: TierIndex) -> Option<&Tier> {
        self.tiers.iter().chain(&self.drained).nth(tier.index())
    }
}
