//! How the frameworks write a failure, and what else may go wrong with it.

use bytes::Bytes;
use redrive_core::record::position::Origin;
use redrive_core::record::{Header, HeaderName, Record};

use crate::lineage;

pub(super) const TOKEN: &str = "redrive-return";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Publisher {
    Plain,
    PlainWithoutToken,
    /// It names the origin and the group.
    Karafka,
    KarafkaWithoutToken,
    /// It writes only the origin and the group.
    ShareGroup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quirk {
    Twice,
    /// The token has another check value.
    Forged,
    Malformed,
    /// It has the token of the return before.
    Stale,
    /// Another group reports the same record.
    OtherGroup,
    OriginDeleted,
}

impl Publisher {
    pub(super) const ALL: [Self; 5] = [
        Self::Plain,
        Self::PlainWithoutToken,
        Self::Karafka,
        Self::KarafkaWithoutToken,
        Self::ShareGroup,
    ];

    /// The failure of a record that `group` has read at `origin`.
    pub(super) fn failure(self, mut record: Record, origin: &Origin, group: &str) -> Record {
        if !matches!(self, Self::Plain | Self::Karafka) {
            record
                .headers
                .retain(|header| header.name.as_str() != TOKEN);
        }
        let (prefix, count, group_name) = match self {
            Self::Plain | Self::PlainWithoutToken => return record,
            Self::Karafka | Self::KarafkaWithoutToken => ("source_", "attempts", "consumer_group"),
            Self::ShareGroup => {
                record.key = None;
                record.value = None;
                record.headers = Vec::new();
                record.unnamed_headers = 0;
                ("__dlq.errors.", "delivery.count", "group")
            }
        };
        for (name, value) in [
            ("topic", origin.topic.to_string()),
            ("partition", origin.partition.to_string()),
            ("offset", origin.offset.to_string()),
            (count, "1".to_owned()),
            (group_name, group.to_owned()),
        ] {
            set_header(&mut record, &format!("{prefix}{name}"), value);
        }
        record
    }
}

impl Quirk {
    pub(super) const ALL: [Self; 6] = [
        Self::Twice,
        Self::Forged,
        Self::Malformed,
        Self::Stale,
        Self::OtherGroup,
        Self::OriginDeleted,
    ];

    /// Changes the token of a failure. Returns whether it has.
    pub(super) fn change_token(self, failure: &mut Record, earlier: Option<String>) -> bool {
        let issued =
            lineage::text(&failure.headers, TOKEN).and_then(|token| token.rsplit_once('-'));
        let token = match self {
            Self::Forged => issued.map(|(start, _)| format!("{start}-7")),
            Self::Malformed => Some("7".to_owned()),
            Self::Stale => earlier,
            Self::Twice | Self::OtherGroup | Self::OriginDeleted => None,
        };
        token
            .map(|token| set_header(failure, TOKEN, token))
            .is_some()
    }
}

pub(crate) fn set_header(record: &mut Record, name: &str, value: String) {
    record.headers.retain(|header| header.name.as_str() != name);
    record.headers.push(Header {
        name: HeaderName::new(name),
        value: Some(Bytes::from(value)),
    });
}
