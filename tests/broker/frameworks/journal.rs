//! Reads the journal of `failing_app.js`, so that a test can judge at the handler.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Event {
    Called,
    Accepted,
    /// redrive closed the connection of a hung call.
    Abandoned,
    Crashed,
}

/// The time in seconds, the event and the order's id, in the order of the events.
pub(super) struct Journal(Vec<(f64, Event, usize)>);

impl Journal {
    pub(super) fn read(path: &Path) -> Self {
        let text = std::fs::read_to_string(path).unwrap();
        // The handler may be writing the last line.
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        Self(
            lines
                .map(|line| serde_json::from_str(line).unwrap())
                .collect(),
        )
    }

    pub(super) fn count(&self, event: Event) -> usize {
        self.0
            .iter()
            .filter(|(_, logged, _)| *logged == event)
            .count()
    }

    /// By id, the seconds from the handler's first call until it first accepted the order.
    pub(super) fn accepted(&self) -> BTreeMap<usize, f64> {
        let latest_first = self.0.iter().rev();
        latest_first
            .filter(|(_, event, _)| *event == Event::Accepted)
            .map(|(at, _, id)| (*id, at - self.0[0].0))
            .collect()
    }
}
