//! W3C trace context in the `traceparent` and `tracestate` headers
//! (<https://www.w3.org/TR/trace-context/>).
//!
//! Producers control both headers, so a malformed one is treated as absent. OpenTelemetry's parser
//! is not used because it allocates per record and accepts ids of the wrong length.

use std::fmt;

use bytes::Bytes;

use crate::record::{Header, HeaderName};

/// The Kafka and HTTP header with the trace id and span id.
pub const TRACEPARENT: &str = "traceparent";
/// The header with vendor-specific trace data.
pub const TRACESTATE: &str = "tracestate";

/// The length that all participants should propagate (section 3.3.1.5). A longer value might make a
/// server reject the call.
const LONGEST_STATE: usize = 512;

/// `sampled` and `random`. All other flags must be propagated as 0 (section 3.2.2.5).
const KNOWN_FLAGS: u128 = 0b11;

/// A W3C trace context. `Display` formats it as a `traceparent` value.
///
/// ```
/// # mod redrive { pub use redrive_core::{worker::event::Delivery, record::trace::*}; }
/// use redrive::{Delivery, TraceContext};
///
/// let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
/// let delivery = Delivery::builder().header("traceparent", parent).build();
/// let context = TraceContext::of(delivery.envelope.headers());
/// assert_eq!(context.map(|context| context.span_id), Some(0xb7ad6b7169203331));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace id.
    pub trace_id: u128,
    /// The id of the parent span for further work.
    pub span_id: u64,
    /// The trace flags, such as [`Self::SAMPLED`].
    pub flags: u8,
    /// The value of `tracestate`.
    pub state: Option<Bytes>,
}

impl TraceContext {
    /// The flag that marks a sampled trace.
    pub const SAMPLED: u8 = 1;

    /// Parses the context from record headers. Returns `None` if `traceparent` is missing or
    /// malformed.
    ///
    /// If a header is repeated, the last one wins, as in Kafka's own clients.
    pub fn of(headers: &[Header]) -> Option<Self> {
        let last = |name| {
            headers
                .iter()
                .rfind(|header| header.name.as_str() == name)?
                .value
                .as_ref()
        };
        let mut parts = last(TRACEPARENT)?.trim_ascii().split(|byte| *byte == b'-');
        let mut number = |digits| hex(parts.next().filter(|part| part.len() == digits)?);
        let version = number(2)?;
        let trace_id = number(32)?;
        let span_id = number(16)?;
        let flags = number(2)?;
        // Later versions may have more parts (section 3.2.4).
        if version == 0xff
            || (version == 0 && parts.next().is_some())
            || trace_id == 0
            || span_id == 0
        {
            return None;
        }
        let state = last(TRACESTATE)
            .map(|state| state.slice_ref(state.trim_ascii()))
            .filter(|state| {
                (1..=LONGEST_STATE).contains(&state.len())
                    && state.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~'))
            });
        Some(Self {
            trace_id,
            span_id: span_id.try_into().ok()?,
            flags: (flags & KNOWN_FLAGS).try_into().ok()?,
            state,
        })
    }

    /// Writes this context to `headers`, replacing any `traceparent` and `tracestate`.
    pub fn put(&self, headers: &mut Vec<Header>) {
        let header = |name, value| Header {
            name: HeaderName::from_static(name),
            value: Some(value),
        };
        headers.retain(|header| !matches!(header.name.as_str(), TRACEPARENT | TRACESTATE));
        headers.push(header(TRACEPARENT, self.traceparent()));
        headers.extend(self.state.clone().map(|state| header(TRACESTATE, state)));
    }

    /// Formats the `traceparent` value with a single allocation.
    pub fn traceparent(&self) -> Bytes {
        /// The four parts and their dashes.
        const LENGTH: usize = 55;
        let mut text = String::with_capacity(LENGTH);
        // Writing to a `String` cannot fail.
        let _ = fmt::write(&mut text, format_args!("{self}"));
        text.into()
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "00-{:032x}-{:016x}-{:02x}",
            self.trace_id, self.span_id, self.flags
        )
    }
}

/// Parses unsigned lower-case hexadecimal.
fn hex(digits: &[u8]) -> Option<u128> {
    digits.iter().try_fold(0, |number: u128, digit| {
        if digit.is_ascii_uppercase() {
            return None;
        }
        let value = char::from(*digit).to_digit(16)?;
        Some(number << 4 | u128::from(value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the specification.
    const GOOD: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn read(pairs: &[(&str, &str)]) -> Option<TraceContext> {
        let header = |(name, value): &(&str, &str)| Header {
            name: HeaderName::new(name),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
        };
        TraceContext::of(&pairs.iter().map(header).collect::<Vec<_>>())
    }

    #[test]
    fn a_context_of_any_version_is_written_in_version_0() {
        for text in [
            GOOD.to_owned(),
            GOOD.replace("-01", "-fd"),
            format!(" {GOOD}\t"),
            format!("cc{}-more", &GOOD[2..]),
        ] {
            assert_eq!(
                read(&[(TRACEPARENT, &text)]).unwrap().traceparent(),
                GOOD,
                "{text}"
            );
        }
    }

    #[test]
    fn a_malformed_traceparent_is_ignored() {
        let malformed = [
            GOOD.to_uppercase(),
            format!("{GOOD}-"),
            format!("{GOOD}0"),
            GOOD.replace("00-", "ff-"),
            GOOD.replace("-00f", "-+0f"),
            GOOD.replace("-00f", "-f"),
            GOOD.replace("4b", "ö"),
            GOOD.replace(&GOOD[3..35], &"0".repeat(32)),
            GOOD.replace(&GOOD[36..52], &"0".repeat(16)),
        ];
        for text in malformed
            .iter()
            .map(String::as_str)
            .chain((0..GOOD.len()).map(|end| &GOOD[..end]))
        {
            assert_eq!(
                read(&[(TRACEPARENT, text), (TRACESTATE, "a=1")]),
                None,
                "{text}"
            );
        }
    }

    #[test]
    fn the_last_traceparent_wins() {
        assert!(read(&[(TRACEPARENT, "bad"), (TRACEPARENT, GOOD)]).is_some());
        assert!(read(&[(TRACEPARENT, GOOD), (TRACEPARENT, "bad")]).is_none());
    }

    #[test]
    fn an_invalid_or_oversized_tracestate_is_dropped() {
        let state = |text: &str| {
            read(&[(TRACEPARENT, GOOD), (TRACESTATE, text)])
                .unwrap()
                .state
        };
        assert_eq!(state(" a=1, b=2 ").unwrap(), "a=1, b=2");
        assert!(state(&"a".repeat(512)).is_some());
        for text in ["", " ", "a=1\r\nb: 2", "a=ö", &"a".repeat(513)] {
            assert_eq!(state(text), None, "{text}");
        }
    }
}
