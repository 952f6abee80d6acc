//! The trace context of a record: its headers `traceparent` and `tracestate` (<https://www.w3.org/TR/trace-context/>).
//!
//! Both are a producer's to choose, so whatever is malformed counts as absent. OpenTelemetry's own reader allocates for every
//! record and takes ids of the wrong length.

use std::fmt;

use bytes::Bytes;

use crate::outcome::Outcome;
use crate::record::{Header, HeaderName};

/// The header that names trace and span, in Kafka and in HTTP.
pub const TRACEPARENT: &str = "traceparent";
/// The header with what vendors add.
pub const TRACESTATE: &str = "tracestate";

/// What everybody should pass on (section 3.3.1.5). A longer one might make a server refuse the call.
const LONGEST_STATE: usize = 512;

/// `sampled` and `random`; any other must be sent on as 0 (section 3.2.2.5).
const KNOWN_FLAGS: u128 = 0b11;

/// A place in a trace. Shown, it is the value of `traceparent`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace.
    pub trace_id: u128,
    /// The span that further work belongs under.
    pub span_id: u64,
    /// Among them [`Self::SAMPLED`].
    pub flags: u8,
    /// The value of `tracestate`.
    pub state: Option<Bytes>,
}

impl TraceContext {
    /// The flag of a trace that is recorded.
    pub const SAMPLED: u8 = 1;

    /// The one in these headers. Of several of one name the last counts, as Kafka's own clients read them.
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
        let (version, trace_id, span_id, flags) =
            (number(2)?, number(32)?, number(16)?, number(2)?);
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

    /// Makes this the only context in these headers.
    pub fn put(&self, headers: &mut Vec<Header>) {
        let header = |name, value| Header {
            name: HeaderName::from_static(name),
            value: Some(value),
        };
        headers.retain(|header| !matches!(header.name.as_str(), TRACEPARENT | TRACESTATE));
        headers.push(header(TRACEPARENT, self.traceparent()));
        headers.extend(self.state.clone().map(|state| header(TRACESTATE, state)));
    }

    /// The value of `traceparent`, in one allocation.
    pub fn traceparent(&self) -> Bytes {
        /// The four parts and their dashes.
        const LENGTH: usize = 55;
        let mut text = String::with_capacity(LENGTH);
        // A string takes whatever is written.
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

/// Gives the context in `headers` to every output that has no `traceparent`.
pub fn pass_on(headers: &[Header], outcome: &mut Outcome) {
    let Outcome::Done(outputs) = outcome else {
        return;
    };
    for output in outputs {
        if !output
            .headers
            .iter()
            .any(|header| header.name.as_str() == TRACEPARENT)
            && let Some(context) = TraceContext::of(headers)
        {
            context.put(&mut output.headers);
        }
    }
}

/// Lower case only, and no sign.
fn hex(digits: &[u8]) -> Option<u128> {
    digits.iter().try_fold(0, |number: u128, digit| {
        let value = char::from(*digit)
            .to_digit(16)
            .filter(|_| !digit.is_ascii_uppercase())?;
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
    fn what_is_malformed_is_absent() {
        let spoilt = [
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
        for text in spoilt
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
    fn of_several_the_last_counts() {
        assert!(read(&[(TRACEPARENT, "bad"), (TRACEPARENT, GOOD)]).is_some());
        assert!(read(&[(TRACEPARENT, GOOD), (TRACEPARENT, "bad")]).is_none());
    }

    #[test]
    fn a_state_that_could_spoil_a_call_is_left_out() {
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
