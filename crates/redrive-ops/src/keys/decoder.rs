//! Decoded order keys (`decode-key`). The state topic stores their bytes; operators read and
//! type their decoded form.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::collect::{StateCollector, key_of};
use super::key_format::{self, KeyEncoding, KeyTopics};
use crate::error::DlqError;
use crate::record::header;
use redrive_codec::{Codec, DecodedKey};
use redrive_core::config::policy::OrderKey;
use redrive_core::record::headers::name;
use redrive_core::state::StateEntry;
use redrive_kafka::operator::state_log::StateLog;
use redrive_topology::model::{Format, Pipeline};

/// Decodes order keys, if they are record keys with a format.
pub(super) struct KeyDecoder(Option<Codec>);

impl KeyDecoder {
    pub(super) fn open(pipeline: &Pipeline) -> Result<Self, DlqError> {
        let has_format = pipeline.payload.decode_key != Format::Bytes
            && matches!(pipeline.policy.order.key, OrderKey::Record);
        Ok(Self(
            has_format
                .then(|| Codec::for_commands(pipeline))
                .transpose()
                .map_err(|error| DlqError::Input(error.to_string()))?,
        ))
    }

    /// Whether keys are typed in their decoded form.
    pub(super) fn applies(&self, encoding: KeyEncoding) -> bool {
        self.0.is_some() && encoding == KeyEncoding::Text
    }

    /// Whether a key's decoded form can differ from its bytes. That of plain JSON does not.
    pub(super) fn renders(&self) -> bool {
        self.0.as_ref().is_some_and(Codec::renders_keys)
    }

    /// Resolves key arguments to stored keys, one for each source topic and schema. An
    /// argument that is a stored key itself, or has no match, is used verbatim.
    pub(super) fn resolve(
        &mut self,
        texts: &[String],
        encoding: KeyEncoding,
        topics: &KeyTopics,
        log: &StateLog,
    ) -> Result<BTreeSet<Vec<u8>>, DlqError> {
        let typed = texts
            .iter()
            .map(|text| key_format::key(text, encoding))
            .collect::<Result<BTreeSet<_>, _>>()?;
        let decodes = self.applies(encoding);
        if !decodes && !topics.is_glob() {
            return Ok(typed.into_iter().map(|key| topics.join(key)).collect());
        }
        let mut found: BTreeMap<_, _> = typed
            .into_iter()
            .map(|text| (text, BTreeSet::new()))
            .collect();
        let mut unavailable = None;
        log.read(|logged| {
            let entry = StateEntry::read(logged.key, logged.value);
            let Some(stored) =
                key_of(&entry).filter(|stored| unavailable.is_none() && topics.includes(stored))
            else {
                return;
            };
            let (topic, key) = topics.split(stored);
            let decoded = if decodes {
                self.decode((topic, key))
            } else {
                Ok(None)
            };
            match decoded {
                Ok(decoded) => {
                    for (text, keys) in &mut found {
                        if text == key
                            || decoded
                                .as_ref()
                                .is_some_and(|decoded| decoded.matches(text))
                        {
                            keys.insert(stored.to_vec());
                        }
                    }
                }
                Err(error) => unavailable = Some(error),
            }
        })?;
        if let Some(error) = unavailable {
            return Err(DlqError::Refused(format!(
                "cannot decode keys: {error}\nhint: try again later, or pass the key's bytes with --base64"
            )));
        }
        let resolved = found.into_iter().flat_map(|(text, mut keys)| {
            if keys.is_empty() {
                return BTreeSet::from([topics.join(text)]);
            }
            let is_verbatim = |stored: &Vec<u8>| topics.split(stored).1 == text;
            let verbatim: Vec<_> = keys
                .iter()
                .filter(|key| is_verbatim(key))
                .cloned()
                .collect();
            let has_topic_of =
                |one: &[u8], other: &[u8]| topics.split(one).0 == topics.split(other).0;
            keys.retain(|key| {
                is_verbatim(key) || !verbatim.iter().any(|other| has_topic_of(other, key))
            });
            keys
        });
        Ok(resolved.collect())
    }

    /// Adds the decoded form of the gathered keys. While the registry is unavailable, keys are
    /// shown as bytes.
    pub(super) fn add_decoded(&mut self, gathered: &mut StateCollector) {
        if !self.renders() {
            return;
        }
        for key in &gathered.wanted {
            match self.decode(gathered.topics.split(key)) {
                Ok(decoded) => gathered
                    .decoded
                    .extend(decoded.map(|decoded| (key.clone(), decoded.text()))),
                Err(_) => return,
            }
        }
    }

    fn decode(
        &mut self,
        (topic, key): (Option<&str>, &[u8]),
    ) -> Result<Option<DecodedKey>, String> {
        let topic = topic.map(|topic| header(name::ORIGIN_TOPIC, topic));
        self.0.as_mut().map_or(Ok(None), |codec| {
            codec.decode_key(&Bytes::copy_from_slice(key), topic.as_slice())
        })
    }
}
