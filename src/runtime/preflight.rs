//! Finds the configuration errors that stop `redrive run` before it contacts Kafka.

use crate::runtime::error::{RunError, thread_error};
use crate::runtime::otlp;
use redrive_core::worker::data_warning::DataWarnings;
use redrive_handler::{Handlers, build_with};
use redrive_ops::http::operations::Operations;
use redrive_telemetry::metrics::Metrics;
use redrive_topology::model::{HandlerSpec, Topology};

/// Loads the handlers, schemas, trace exporter and tokens file. Opens no port or connection.
pub(crate) fn check(topology: &Topology) -> Result<(), RunError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(thread_error)?;
    let _entered = runtime.enter();
    for pipeline in &topology.pipelines {
        // Another binary registers the Rust handlers and runs their workers.
        if !matches!(pipeline.handler, HandlerSpec::Rust { .. }) {
            build_with(pipeline, &Handlers::new(), &DataWarnings::default(), None)?;
        }
    }
    redrive_codec::build_all(&topology.pipelines)?;
    otlp::export(topology, "0", &Metrics::for_topology(topology))?;
    Ok(Operations::check_tokens(topology)?)
}

#[cfg(test)]
mod tests {
    use redrive_topology::environment::Process;

    use super::*;
    use crate::runtime::Ended;

    const HTTP_HANDLER: &str = "handler.http.url = 'https://localhost:8080'";

    fn checked(keys: &str, pipeline: &str) -> Result<(), RunError> {
        let text = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n{keys}\n\
             [pipeline.orders]\nsource = 'orders'\nstart = 'latest'\nretry.tiers = ['5s']\n{pipeline}"
        );
        check(&Topology::compile(&text, "f", &Process).unwrap())
    }

    #[test]
    fn everything_that_run_loads_at_startup_can_fail_the_check() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "-----BEGIN CERTIFICATE-----").unwrap();
        let ca_file = format!("ca-file = '{}'", file.path().display());
        let tracing = format!("[tracing]\nendpoint = 'https://localhost:4318'\n{ca_file}");
        for (keys, pipeline, expected) in [
            ("http.tokens-file = 'missing'", "", "`http.tokens-file`"),
            (
                "",
                "decode = 'avro'\ndecode-schemas = ['{}']",
                "decode-schemas",
            ),
            ("", &format!("handler.http.{ca_file}"), "cannot be used"),
            (&tracing, "", "spans cannot be exported"),
        ] {
            let error = checked(keys, &format!("{HTTP_HANDLER}\n{pipeline}")).unwrap_err();
            assert_eq!(error.ended, Ended::BadConfiguration);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn an_unused_tokens_file_a_rust_handler_and_an_unreachable_collector_pass() {
        let unused = "http = { admin-listen = 'off', tokens-file = 'missing' }";
        checked(unused, HTTP_HANDLER).unwrap();
        checked("", "handler.rust.name = 'orders'").unwrap();
        checked("tracing.endpoint = 'http://localhost:1'", HTTP_HANDLER).unwrap();
    }
}
