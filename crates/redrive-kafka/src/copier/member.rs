//! Keeps a member in the copier's group while it copies.
//!
//! The copier assigns its partitions itself, and commits as a non-member. Kafka's tools would take its
//! group for unused, and could reset or delete its offsets. The member reads nothing that matters.

use std::io;
use std::time::Duration;

use rdkafka::consumer::Consumer;

use super::lookup;
use crate::client::background::BackgroundThread;
use crate::client::config;
use crate::transaction::TransactorSettings;

/// It bounds the delay of a shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The member leaves when the result is dropped. Copying does not depend on it.
pub(super) fn join(settings: &TransactorSettings, group: &str) -> io::Result<BackgroundThread<()>> {
    let config = config::copier_member(&settings.kafka, &settings.pipeline, group);
    let settings = settings.clone();
    BackgroundThread::start("copier-member".to_owned(), move |_, ending| {
        // The offsets of a subscribed topic never expire, and the stored list of sources must.
        let topic = settings.pipeline.control.name.as_str();
        let consumer = match lookup::create(&config, &settings) {
            Ok(consumer) => consumer,
            Err(error) => return tracing::warn!(%error, "the copier's group has no member"),
        };
        if let Err(error) = consumer.subscribe(&[topic]) {
            return tracing::warn!(%error, "the copier's group has no member");
        }
        while !ending.is_cancelled() {
            if let Some(Err(error)) = consumer.poll(POLL_INTERVAL) {
                tracing::debug!(%error, "error of the copier's member, continuing");
            }
        }
    })
}
