//! Checks that this build can log in to the brokers as the topology asks.

use std::path::Path;

use redrive_ops::kafka_client::KafkaClient;
use redrive_topology::code::Code;
use redrive_topology::diagnostic::{Diagnostic, Diagnostics};
use redrive_topology::model::Topology;

/// The compiler cannot check this, because it does not know the Kafka client's features.
pub(super) fn checked(file: &Path, topology: Topology) -> Result<Topology, Diagnostics> {
    let checked = KafkaClient::linked().map(|client| client.check_login(&topology.kafka));
    let Ok(Err(error)) = checked else {
        return Ok(topology);
    };
    let name = file.display().to_string();
    let mut diagnostic = Diagnostic::of_file(Code::UnknownWord, &name, error.problem);
    diagnostic.hint = Some(error.hint.to_owned());
    Err(Diagnostics::new(&name, vec![diagnostic]))
}
