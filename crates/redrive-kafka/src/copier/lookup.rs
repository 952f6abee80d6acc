//! The copier's clients for offset requests.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};

use super::{Failure, TIMEOUT};
use crate::client::config::{self, SettingsError};
use crate::client::context::CallbackContext;
use crate::client::offsets::{self, Place};
use crate::client::rebootstrap::WatchedClient;
use crate::client::stopwatch::MonotonicTimer;
use crate::transaction::TransactorSettings;
use redrive_core::record::position::Offset;
use redrive_core::worker::copier::InputProgress;

/// An unused client is closed after this long, since it has several threads.
const CLOSE_AFTER: Duration = Duration::from_secs(3);

pub(super) type Client = BaseConsumer<CallbackContext>;

/// A client of the pipeline's group that does not wait for transactions. It exists only on demand.
#[derive(Default)]
pub(super) struct LogLookup(Option<(WatchedClient<Client>, MonotonicTimer)>);

impl LogLookup {
    /// From the log start to the high watermark.
    pub(super) fn logs(
        &mut self,
        settings: &TransactorSettings,
        places: &[Place],
    ) -> Result<BTreeMap<Place, Range<Offset>>, Failure> {
        let logs = offsets::logs(self.client(settings)?, places, TIMEOUT);
        if logs.is_err() {
            // Its metadata may lack new partitions.
            self.0 = None;
        }
        Ok(logs?)
    }

    pub(super) fn progress(
        &mut self,
        settings: &TransactorSettings,
        input: &[Place],
    ) -> Result<Vec<InputProgress>, Failure> {
        let tasks = offsets::committed(self.client(settings)?, input, TIMEOUT)?;
        let logs = self.logs(settings, input)?;
        let progress = |place| Some(InputProgress::new(logs.get(place)?, tasks.get(place)));
        let all: Option<_> = input.iter().map(progress).collect();
        all.ok_or_else(|| Failure::Other("a partition of the input topic is offline".to_owned()))
    }

    pub(super) fn close_if_unused(&mut self) {
        self.0.take_if(|(_, used)| used.elapsed() >= CLOSE_AFTER);
    }

    fn client(&mut self, settings: &TransactorSettings) -> Result<&Client, SettingsError> {
        let (client, used) = match &mut self.0 {
            Some(open) => open,
            closed => {
                let config = config::uncommitted_consumer(&settings.kafka, &settings.pipeline);
                let client = create(&config, settings)?;
                closed.insert((client, MonotonicTimer::start()))
            }
        };
        *used = MonotonicTimer::start();
        serve(client);
        Ok(&**client)
    }
}

pub(super) fn create(
    config: &rdkafka::ClientConfig,
    settings: &TransactorSettings,
) -> Result<WatchedClient<Client>, SettingsError> {
    config::create(config, CallbackContext::new("copier"), &settings.kafka)
}

/// Serves a client's logs and connection errors. A request that they affect fails too.
pub(super) fn serve(client: &Client) {
    loop {
        let served = client.context().served();
        if client.poll(Duration::ZERO).is_none() && client.context().served() == served {
            return;
        }
    }
}
