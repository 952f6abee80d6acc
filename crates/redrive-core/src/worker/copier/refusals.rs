//! Finds the records that are too large for the input topic, and what of them fits.

use std::collections::BTreeMap;

use super::Listed;
use crate::record::position::{Origin, TopicId, TopicName};

/// What is sent of a record that was refused. Each refusal leads to the next form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// All of it, in a batch of its own. The broker refuses batches, not records.
    Alone,
    KeyAndHeaders,
    Key,
    Headers,
    OriginOnly,
}

impl Form {
    pub const fn has_key(self) -> bool {
        matches!(self, Self::Alone | Self::KeyAndHeaders | Self::Key)
    }

    pub const fn has_headers(self) -> bool {
        matches!(self, Self::Alone | Self::KeyAndHeaders | Self::Headers)
    }
}

/// The refused records. It outlives the [`Copier`](super::Copier) whose transaction they failed.
#[derive(Debug, Default)]
pub struct Refusals {
    forms: BTreeMap<Origin, Form>,
    /// The ids of the topics at the last discovery.
    ids: BTreeMap<TopicName, Option<TopicId>>,
}

impl Refusals {
    /// `None` for a record that was never refused. Any other needs a batch of its own.
    pub fn form(&self, origin: &Origin) -> Option<Form> {
        self.forms.get(origin).copied()
    }

    /// Takes all records of a transaction that were refused as too large. Returns whether there is
    /// something else to try.
    pub fn on_refused(&mut self, origins: &[Origin]) -> bool {
        let mut has_changed = false;
        for origin in origins {
            let next = match self.form(origin) {
                None if origins.len() > 1 => Form::Alone,
                None | Some(Form::Alone) => Form::KeyAndHeaders,
                Some(Form::KeyAndHeaders) => Form::Key,
                Some(Form::Key) => Form::Headers,
                Some(Form::Headers | Form::OriginOnly) => Form::OriginOnly,
            };
            has_changed |= self.forms.insert(origin.clone(), next) != Some(next);
        }
        has_changed
    }

    /// Forgets the records of deleted topics, since a recreated one has other records at their origins.
    pub fn on_discovered(&mut self, listed: &BTreeMap<TopicName, Listed>) {
        let ids = listed.iter().map(|(name, topic)| (name.clone(), topic.id));
        let before = std::mem::replace(&mut self.ids, ids.collect());
        self.forms
            .retain(|origin, _| before.get(&origin.topic) == self.ids.get(&origin.topic));
    }

    pub fn on_committed(&mut self, origins: &[Origin]) {
        if !self.forms.is_empty() {
            for origin in origins {
                self.forms.remove(origin);
            }
        }
    }
}
