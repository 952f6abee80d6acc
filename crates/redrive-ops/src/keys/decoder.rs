//! Decoded order keys (`decode-key`). The state topic stores their bytes; operators read and
//! type their decoded form.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::collect::{StateCollector, key_of};
use super::key_format::{self, KeyEncoding};
use crate::dlq::DlqError;
use redrive_codec::{Codec, DecodedKey};
use redrive_core::config::policy::OrderKey;
use redrive_core::state::StateEntry;
use redrive_kafka::operator::state_log::StateLog;
use redrive_topology::model::{Format, Pipeline, Topology};

/// Decodes order keys, if they are record keys with a format.
pub(super) struct KeyDecoder(Option<Codec>);

impl KeyDecoder {
    pub(super) fn open(topology: &Topology, pipeline: &Pipeline) -> Result<Self, DlqError> {
        let has_format = pipeline.payload.decode_key != Format::Bytes
            && matches!(pipeline.policy.order.key, OrderKey::Record);
        Ok(Self(
            has_format
                .then(|| Codec::for_commands(topology, pipeline))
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

    /// Resolves key arguments to stored keys, one for each schema that a key was written with. An
    /// argument that is a stored key itself, or has no match, is used verbatim.
    pub(super) fn resolve(
        &mut self,
        texts: &[String],
        encoding: KeyEncoding,
        log: &StateLog,
    ) -> Result<BTreeSet<Vec<u8>>, DlqError> {
        let typed = texts
            .iter()
            .map(|text| key_format::key(text, encoding))
            .collect::<Result<BTreeSet<_>, _>>()?;
        if !self.applies(encoding) {
            return Ok(typed);
        }
        let mut found: BTreeMap<_, _> = typed
            .into_iter()
            .map(|text| (text, BTreeSet::new()))
            .collect();
        let mut unavailable = None;
        log.read(|logged| {
            let entry = StateEntry::read(logged.key, logged.value);
            let Some(key) = key_of(&entry).filter(|_| unavailable.is_none()) else {
                return;
            };
            match self.decode(key) {
                Ok(decoded) => {
                    for (text, keys) in &mut found {
                        if text == key || decoded.as_ref().is_some_and(|it| it.matches(text)) {
                            keys.insert(key.to_vec());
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
        let resolved = found.into_iter().flat_map(|(text, keys)| {
            if keys.is_empty() || keys.contains(&text) {
                BTreeSet::from([text])
            } else {
                keys
            }
        });
        Ok(resolved.collect())
    }

    /// Adds the decoded form of the gathered keys. While the registry is unavailable, keys are
    /// shown as bytes.
    pub(super) fn add_decoded(&mut self, gathered: &mut StateCollector) {
        if !self.renders() {
            return;
        }
        for key in gathered.all_keys() {
            match self.decode(&key) {
                Ok(decoded) => gathered
                    .decoded
                    .extend(decoded.map(|decoded| (key, decoded.text()))),
                Err(_) => return,
            }
        }
    }

    fn decode(&mut self, key: &[u8]) -> Result<Option<DecodedKey>, String> {
        self.0.as_mut().map_or(Ok(None), |codec| {
            codec.decode_key(&Bytes::copy_from_slice(key), &[])
        })
    }
}
