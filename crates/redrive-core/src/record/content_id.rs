//! Default event ids that depend only on a record's content, so that its copy on another cluster has
//! the same one.
//!
//! Handlers store these ids. The input of the hash, which `docs/reference/ids.md` specifies, must never change,
//! and that includes the lists of ignored headers.

use std::fmt::Write;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::record::envelope::Envelope;
use crate::record::headers::PREFIX;

/// Names the format.
const ID_PREFIX: &str = "c1-";

/// With 224 bits, an id stays within the 64 characters that many APIs allow for an idempotency key.
const HASH_BYTES: usize = 28;

/// Headers that a tracing agent in the mirror's process adds or replaces.
const IGNORED_NAMES: [&str; 15] = [
    "b3",
    "baggage",
    "dtdtracetaginfo",
    "elastic-apm-traceparent",
    "elasticapmtraceparent",
    "grpc-trace-bin",
    "newrelic",
    "sentry-task-enqueued-time",
    "sentry-trace",
    "sw8",
    "traceparent",
    "tracestate",
    "uber-trace-id",
    "x-amzn-trace-id",
    "x-dynatrace",
];

/// Families of such headers, and those in which a mirror records where a record came from.
const IGNORED_PREFIXES: [&str; 12] = [
    "__replicator_",
    "dd-pathway-ctx",
    "ot-baggage-",
    "ot-tracer-",
    "redpanda-migrator-",
    "second_span_",
    "sw8-",
    "uberctx-",
    "x-b3-",
    "x-datadog-",
    "x_datadog_",
    "x_instana_",
];

/// Whether `id` has the form of a content id.
pub fn is_content_id(id: &[u8]) -> bool {
    id.strip_prefix(ID_PREFIX.as_bytes())
        .is_some_and(|hash| hash.len() == 2 * HASH_BYTES && hash.iter().all(u8::is_ascii_hexdigit))
}

/// The id of an unmodified source record.
pub(crate) fn of(envelope: &Envelope, scope: &str, ignored: &[String]) -> Bytes {
    let mut hash = Sha256::new();
    hash.update(envelope.origin_timestamp.as_millis().to_be_bytes());
    let mut add = |part: Option<&[u8]>| {
        let length = part.and_then(|part| i64::try_from(part.len()).ok());
        hash.update(length.unwrap_or(-1).to_be_bytes());
        hash.update(part.unwrap_or_default());
    };
    add(Some(scope.as_bytes()));
    add(envelope.key.as_deref());
    add(envelope.value.as_deref());
    let headers = envelope.foreign.iter();
    for header in headers.filter(|header| is_hashed(header.name.as_str(), ignored)) {
        add(Some(header.name.as_str().as_bytes()));
        add(header.value.as_deref());
    }
    let mut id = String::with_capacity(ID_PREFIX.len() + 2 * HASH_BYTES);
    id.push_str(ID_PREFIX);
    for byte in hash.finalize().iter().take(HASH_BYTES) {
        // Writing to a string cannot fail.
        let _ = write!(id, "{byte:02x}");
    }
    id.into()
}

pub(crate) fn is_hashed(name: &str, ignored: &[String]) -> bool {
    let has_prefix = |prefix: &&str| {
        name.get(..prefix.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    };
    !name.starts_with(PREFIX)
        && !IGNORED_NAMES
            .iter()
            .any(|ignored_name| name.eq_ignore_ascii_case(ignored_name))
        && !IGNORED_PREFIXES.iter().any(has_prefix)
        && !ignored
            .iter()
            .any(|ignored_name| name.eq_ignore_ascii_case(ignored_name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::config::options::DefaultId;
    use crate::config::policy::IdentityPolicy;
    use crate::ingest::from_source;
    use crate::record::Header;
    use crate::record::mask::{MASKED, Mask};
    use crate::record::position::{Offset, Origin};
    use crate::record::{HeaderName, Record};
    use crate::redact::Redactor;
    use crate::time::Timestamp;

    type Part = Option<&'static str>;

    fn envelope(key: Part, value: Part, headers: &[(&str, Part)]) -> Envelope {
        let header = |(name, value): &(&str, Part)| Header {
            name: HeaderName::new(name),
            value: value.map(Bytes::from),
        };
        let record = Record {
            offset: Offset(17),
            timestamp: Timestamp::from_millis(1_700_000_000_000),
            key: key.map(Bytes::from),
            value: value.map(Bytes::from),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        };
        let origin = Origin::read("orders/0/17").unwrap();
        Envelope {
            foreign: headers.iter().map(header).collect(),
            ..from_source(record, None, origin, &IdentityPolicy::default()).0
        }
    }

    fn example() -> Envelope {
        let headers = [("type", Some("paid")), ("note", None)];
        envelope(Some("order-1"), Some("{}"), &headers)
    }

    fn id(envelope: &Envelope) -> Bytes {
        let scope = "shop.orders".to_owned();
        DefaultId::Content {
            scope,
            ignored: Vec::new(),
        }
        .of(envelope)
        .unwrap()
    }

    /// The example of `docs/reference/ids.md`, computed with Python's `hashlib`.
    #[test]
    fn the_format_does_not_change() {
        assert_eq!(
            id(&example()),
            "c1-06d1ae83f934b508a3b28a0fd1ea88a40df8f6236c85d976ce131751"
        );
        assert!(is_content_id(&id(&example())));
        assert!(!is_content_id(b"c1-00"));
    }

    #[test]
    fn records_that_differ_in_any_part_get_different_ids() {
        let later = Envelope {
            origin_timestamp: Timestamp::from_millis(1_700_000_000_001),
            ..envelope(None, None, &[])
        };
        let records = [
            later,
            envelope(None, None, &[]),
            envelope(Some(""), None, &[]),
            envelope(None, Some(""), &[]),
            envelope(Some("ab"), Some(""), &[]),
            envelope(Some("a"), Some("b"), &[]),
            envelope(None, None, &[("", None)]),
            envelope(None, None, &[("", Some(""))]),
            envelope(None, None, &[("ab", Some(""))]),
            envelope(None, None, &[("a", Some("b"))]),
            envelope(None, None, &[("a", None), ("b", None)]),
            envelope(None, None, &[("b", None), ("a", None)]),
            envelope(None, None, &[("__TypeId__", None)]),
        ];
        let mut ids: BTreeSet<_> = records.iter().map(id).collect();
        ids.insert(of(&records[0], "shop.receipts", &[]));
        assert_eq!(ids.len(), records.len() + 1);
    }

    #[test]
    fn a_further_header_is_ignored_only_if_it_is_listed() {
        let plain = of(&envelope(None, None, &[]), "shop.orders", &[]);
        let mirrored = envelope(None, None, &[("__mskmr", None)]);
        assert_ne!(of(&mirrored, "shop.orders", &[]), plain);
        assert_eq!(of(&mirrored, "shop.orders", &["__MSKMR".to_owned()]), plain);
    }

    #[test]
    fn a_mirrored_copy_has_the_same_id() {
        let headers = [
            ("traceparent", Some("00-1-2-01")),
            ("type", Some("paid")),
            ("X-B3-SpanId", Some("2")),
            ("note", None),
            ("__replicator_id", Some("east")),
            ("redrive-complete-row", None),
        ];
        let copy = Envelope {
            origin: Origin::read("east.orders/3/5").unwrap(),
            ..envelope(Some("order-1"), Some("{}"), &headers)
        };
        assert_eq!(id(&copy), id(&example()));
    }

    #[test]
    fn the_headers_of_tracing_agents_do_not_change_an_id() {
        let names = [
            "X-dynaTrace",
            "elastic-apm-traceparent",
            "second_span_uber-trace-id",
            "sentry-task-enqueued-time",
        ];
        for name in names {
            let traced = envelope(None, None, &[(name, Some("1"))]);
            assert_eq!(id(&traced), id(&envelope(None, None, &[])), "{name}");
        }
    }

    #[test]
    fn an_import_without_its_value_gets_an_id_from_its_origin() {
        let mut import = envelope(None, None, &[]);
        import.life.is_by_reference = true;
        assert!(id(&import).starts_with(b"orders/0/17-"));
    }

    #[test]
    fn any_mask_hides_a_content_id() {
        let record = example();
        let mut mask = Mask::default();
        let id = String::from_utf8(id(&record).into()).unwrap();
        assert_eq!(Redactor::for_envelope(&record, &mask).id(&id).as_str(), id);
        mask.headers.push(HeaderName::new("type"));
        let shown = Redactor::for_envelope(&record, &mask).id(&id);
        assert_eq!(shown.as_str(), MASKED);
    }
}
