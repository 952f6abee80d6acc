//! `redrive version`: the version and the Kafka client's features.

use std::io::Write;
use std::process::ExitCode;

use redrive_ops::kafka_client::KafkaClient;

/// Print the version
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct VersionArgs {
    /// Also print the Kafka client's version and build features
    #[arg(long)]
    features: bool,
}

pub(crate) fn run(args: VersionArgs, out: &mut dyn Write) -> anyhow::Result<ExitCode> {
    writeln!(out, "redrive {}", env!("CARGO_PKG_VERSION"))?;
    if args.features {
        let client = KafkaClient::linked()?;
        writeln!(out, "client {}", client.version)?;
        writeln!(out, "client-features {}", client.features.join(","))?;
        for (name, missing) in client.support() {
            let support = missing.map_or_else(
                || "yes".to_owned(),
                |needs| format!("no (built without {needs})"),
            );
            writeln!(out, "{name} {support}")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
