//! What the Kafka client of this build supports.

use std::error::Error;

use redrive_kafka::client::build::{self, ClientBuild};
use redrive_kafka::client::security::{self, LoginError};
use redrive_topology::model::Kafka;

/// Reported features: display name, librdkafka's name, and build requirement.
const FEATURES: [(&str, &str, &str); 6] = [
    ("tls", "ssl", "feature `tls`"),
    ("sasl-plain", "sasl_plain", "feature `tls`"),
    ("sasl-scram", "sasl_scram", "feature `tls`"),
    ("oauthbearer-oidc", "oidc", "feature `oidc`"),
    ("aws-msk-iam", "aws", "feature `aws`"),
    ("zstd", "zstd", "libzstd"),
];

/// The version and features of librdkafka.
#[derive(Debug)]
pub struct KafkaClient {
    pub version: String,
    pub features: Vec<String>,
}

impl KafkaClient {
    pub fn linked() -> Result<Self, impl Error + Send + Sync> {
        build::client().map(|ClientBuild { version, features }| Self { version, features })
    }

    /// Each optional feature, with what the build lacks for it, if anything.
    pub fn support(&self) -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
        FEATURES.into_iter().map(|(name, feature, needs)| {
            let is_missing = self.features.iter().all(|found| found != feature);
            (name, is_missing.then_some(needs))
        })
    }

    /// Checks that this client can log in to the brokers as the topology asks.
    pub fn check_login(&self, kafka: &Kafka) -> Result<(), LoginError> {
        security::check(kafka, &self.features)
    }
}
