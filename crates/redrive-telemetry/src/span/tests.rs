use std::collections::BTreeSet;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::SpanExporter;

use super::*;
use crate::metrics::Metrics;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

/// Sends spans to the test, and blocks while the channel is full.
#[derive(Debug)]
struct ChannelExporter(Sender<SpanData>);

impl SpanExporter for ChannelExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        batch.into_iter().for_each(|span| drop(self.0.send(span)));
        Ok(())
    }
}

struct Rig {
    tracer: Arc<Tracer>,
    metrics: Metrics,
    spans: Receiver<SpanData>,
    export: SpanExport,
}

fn rig(keys: &str, (sender, spans): (Sender<SpanData>, Receiver<SpanData>)) -> Rig {
    let text = format!(
        "{}\n[tracing]\nendpoint = 'http://c'\n{keys}",
        include_str!("../../../../topology/minimal.toml")
    );
    let mut topology = Topology::compile(&text, "f", &Process).unwrap();
    let metrics = Metrics::new("shop");
    let now = || UNIX_EPOCH + Duration::from_secs(1_700_000_000);
    let export = SpanExport::start(
        ChannelExporter(sender),
        &topology.tracing.unwrap(),
        &metrics,
        now,
    );
    Rig {
        tracer: export.tracer(&Arc::new(topology.pipelines.remove(0))),
        metrics,
        spans,
        export,
    }
}

/// Builds a delivery whose trace context has `flags`, or that has no trace context.
fn delivery(offset: i64, flags: Option<u8>) -> Delivery {
    let mut delivery = Delivery::builder().origin("in", 0, offset).build();
    if let Some(flags) = flags {
        TraceContext {
            trace_id: 7,
            span_id: 8,
            flags,
            state: None,
        }
        .put(&mut Arc::make_mut(&mut delivery.envelope).foreign);
    }
    delivery
}

#[test]
fn the_parent_flag_overrides_the_sample_ratio_unless_disabled() {
    for (keys, expected) in [
        ("", [true, false, true]),
        ("sample = 'off'", [false, false, true]),
        ("parent-based = false", [true; 3]),
        ("parent-based = false\nsample = 'off'", [false; 3]),
    ] {
        let rig = rig(keys, unbounded());
        let sampled = [None, Some(0), Some(1)].map(|flags| {
            let mut given = delivery(0, flags);
            let span = rig.tracer.begin(CallKind::Execution, &mut given);
            assert_eq!(
                given == delivery(0, flags),
                span.is_none(),
                "only a span changes the context"
            );
            span.is_some()
        });
        assert_eq!(sampled, expected, "{keys}");
    }
}

#[test]
fn every_process_samples_the_same_records() {
    let [here, there] = [(); 2].map(|()| {
        let rig = rig("sample = '10%'", unbounded());
        let spans = (0..5_000).filter_map(|offset| {
            rig.tracer
                .begin(CallKind::Execution, &mut delivery(offset, None))
        });
        spans
            .map(|span| span.context.trace_id)
            .collect::<BTreeSet<_>>()
    });
    assert_eq!(here, there);
    assert!((430..570).contains(&here.len()), "{}", here.len());
}

#[test]
fn an_abandoned_call_has_a_span_that_is_flushed_on_shutdown() {
    let rig = rig("", unbounded());
    drop(
        rig.tracer
            .begin(CallKind::Execution, &mut delivery(0, None)),
    );
    drop(rig.export);
    assert!(
        rig.spans
            .recv()
            .unwrap()
            .attributes
            .contains(&KeyValue::new("redrive.result", "abandoned"))
    );
}

#[test]
fn a_span_marks_a_tombstone_and_has_the_offset_under_both_names() {
    for value in [None, Some(""), Some("v")] {
        let rig = rig("", unbounded());
        let mut call = delivery(42, None);
        Arc::make_mut(&mut call.envelope).value = value.map(Into::into);
        drop(rig.tracer.begin(CallKind::Execution, &mut call));
        drop(rig.export);
        let attributes = rig.spans.recv().unwrap().attributes;
        for name in ["kafka.offset", "messaging.kafka.offset"] {
            assert!(attributes.contains(&KeyValue::new(name, 42_i64)), "{name}");
        }
        let tombstone = KeyValue::new("kafka.message.tombstone", true);
        assert_eq!(attributes.contains(&tombstone), value.is_none());
    }
}

#[test]
fn a_hung_exporter_does_not_block_and_dropped_spans_are_counted() {
    let rig = rig("", bounded(0));
    for _ in 0..export::QUEUE_CAPACITY + 5 {
        drop(
            rig.tracer
                .begin(CallKind::Execution, &mut delivery(0, None)),
        );
    }
    drop(rig.export);
    assert_eq!(
        rig.metrics
            .families()
            .spans
            .with_label_values(&["dropped"])
            .get(),
        5
    );
}
