//! Exports spans by OTLP over HTTP, using the HTTP handler's client.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, Response};
use opentelemetry::{Key, KeyValue};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{Protocol, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use tokio::runtime::Runtime;
use url::Url;

use crate::runtime::clock;
use crate::runtime::{Ended, RunError};
use redrive_handler::http::client::{self, Pool};
use redrive_handler::http::format_error_chain;
use redrive_telemetry::metrics::Metrics;
use redrive_telemetry::span::SpanExport;
use redrive_topology::model::{Topology, Tracing};

/// The timeout of one export. This is the OTLP default.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A response holds only a count and an error message.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Starts the span exporter if the topology configures one. Does not connect.
pub(super) fn export(
    topology: &Topology,
    instance: &str,
    metrics: &Metrics,
) -> Result<Option<SpanExport>, RunError> {
    let Some(spec) = &topology.tracing else {
        return Ok(None);
    };
    let collector =
        OtlpExporter::new(spec, &resource(&topology.app, instance)).map_err(|error| RunError {
            ended: Ended::BadConfiguration,
            detail: format!(
                "spans cannot be exported: {error}\nhint: correct [tracing], or leave it out"
            ),
        })?;
    Ok(Some(SpanExport::start(
        collector,
        spec,
        metrics,
        clock::calendar,
    )))
}

/// `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES` override the default attributes.
fn resource(app: &str, instance: &str) -> Resource {
    let detected = Resource::builder().build();
    let is_unset = |key: &Key| {
        detected
            .get(key)
            .is_none_or(|value| value.as_str().starts_with("unknown_service"))
    };
    let defaults = [("service.name", app), ("service.instance.id", instance)];
    let defaults = defaults
        .into_iter()
        .map(|(key, value)| KeyValue::new(key, value.to_owned()));
    Resource::builder()
        .with_attributes(defaults.filter(|pair| is_unset(&pair.key)))
        .build()
}

#[derive(Debug)]
struct OtlpExporter {
    otlp: opentelemetry_otlp::SpanExporter,
    connection: Arc<CollectorConnection>,
}

impl OtlpExporter {
    fn new(spec: &Tracing, resource: &Resource) -> Result<Self, HttpError> {
        let url = Url::parse(&spec.url.plain)?;
        // Set here because the library would percent-decode the values.
        let mut headers = HeaderMap::new();
        for (name, text) in &spec.headers {
            let mut value = HeaderValue::try_from(&text.plain)?;
            value.set_sensitive(true);
            headers.append(HeaderName::try_from(name)?, value);
        }
        let connection = Arc::new(CollectorConnection {
            pool: client::single(&url, spec.ca_file.as_deref(), TIMEOUT)?,
            headers,
            runtime: Some(
                tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()?,
            ),
            last_error: Mutex::default(),
        });
        let builder = opentelemetry_otlp::SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary);
        let builder = builder.with_endpoint(url).with_timeout(TIMEOUT);
        let mut otlp = builder
            .with_shared_http_client(Arc::<CollectorConnection>::clone(&connection))
            .build()?;
        otlp.set_resource(resource);
        Ok(Self { otlp, connection })
    }
}

impl SpanExporter for OtlpExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.otlp.export(batch).await;
        let last_error = self
            .connection
            .last_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        result.map_err(|error| last_error.map_or(error, OTelSdkError::InternalFailure))
    }
}

#[derive(Debug)]
struct CollectorConnection {
    pool: Pool,
    headers: HeaderMap,
    /// Driven by the exporter thread and not shared with handlers. `None` once dropped.
    runtime: Option<Runtime>,
    /// Why the last request failed. The library reports only "network error", or quotes the URL and the
    /// response, which may hold secrets.
    last_error: Mutex<Option<String>>,
}

#[async_trait::async_trait]
impl HttpClient for CollectorConnection {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        request.headers_mut().extend(self.headers.clone());
        let call = async {
            let (head, body) = self
                .pool
                .request(request.map(Full::new))
                .await?
                .into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
            Ok::<_, HttpError>(Response::from_parts(head, body.to_bytes()))
        };
        let runtime = self.runtime.as_ref().ok_or("the exporter has stopped")?;
        let response = runtime.block_on(async { tokio::time::timeout(TIMEOUT, call).await });
        let response = response
            .unwrap_or_else(|_| Err(format!("no complete response within {TIMEOUT:?}").into()));
        *self
            .last_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = match &response {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(format!("the collector returned {}", response.status())),
            Err(error) => Some(format_error_chain(&**error)),
        };
        response
    }
}

impl Drop for CollectorConnection {
    fn drop(&mut self) {
        // Otherwise an unresponsive DNS server would delay process exit.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
