//! The results that a handler returns.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;

use crate::failure::classify::classify;
use crate::record::Header;
use crate::record::class::{Class, Reason, ReasonName};
use crate::record::decoded::{DecodeError, Undecodable};
use crate::record::envelope::Envelope;
use crate::record::trace::{TRACEPARENT, TraceContext};

/// The result of one handler call.
///
/// Build one with [`Outcome::done`], [`Outcome::output`] or [`Outcome::failed`]. Use the variants
/// directly to write several records or to set [`Failure::retry_after`].
///
/// ```
/// # mod redrive { pub use redrive_core::{failure::outcome::*, record::class::*, worker::event::Delivery}; }
/// use redrive::{Class, Delivery, Outcome, ReasonName};
///
/// const NO_VALUE: ReasonName = ReasonName::from_static("no-value");
///
/// fn echo(delivery: &Delivery) -> Outcome {
///     match delivery.body() {
///         Some(body) => Outcome::output(&delivery.envelope, Some(body.clone())),
///         None => Outcome::failed(Class::Permanent, NO_VALUE, "the record is a tombstone"),
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Outcome {
    /// The call succeeded. These records are written in order, in the transaction that commits the
    /// input record's offset. The list may be empty.
    Done(Vec<Output>),
    /// The call failed, or its result is unknown. The failure's [`Class`] decides whether the
    /// record is retried or dead-lettered.
    Failed(Failure),
}

impl Outcome {
    /// Returns a success that writes no output.
    pub const fn done() -> Self {
        Self::Done(Vec::new())
    }

    /// Returns a success that writes one record to the pipeline's main output.
    ///
    /// The record has `value`, and the key and user headers of `envelope`. A `value` of `None`
    /// writes a tombstone.
    pub fn output(envelope: &Envelope, value: Option<Bytes>) -> Self {
        let key = envelope.key.clone();
        let headers = envelope.foreign.clone();
        Self::Done(vec![
            Output::new(OutputName::Main, key, value).with_headers(headers),
        ])
    }

    /// Returns a failure with the given class and reason.
    ///
    /// `class` decides whether the record is retried, unless a failure rule of the topology matches
    /// `reason` as its `code`. `detail` is free text for operators. It is written to the header
    /// `redrive-detail`, so keep the payload out of it.
    pub fn failed(class: Class, reason: ReasonName, detail: impl Into<String>) -> Self {
        let cause = Cause::Named { class, reason };
        Self::Failed(Failure::new(cause, detail))
    }
}

/// A record that a handler writes. redrive adds the event id and operation id headers.
///
/// ```
/// # mod redrive { pub use redrive_core::failure::outcome::*; }
/// use redrive::{Outcome, Output, OutputName};
///
/// let receipts = OutputName::Named("receipts".into());
/// let receipt = Output::new(receipts, Some("order-1".into()), Some("paid".into()));
/// let outcome = Outcome::Done(vec![receipt]);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Output {
    /// The output to write to.
    pub to: OutputName,
    /// The record key. It selects the partition in the same way as the Java client's default
    /// partitioner.
    pub key: Option<Bytes>,
    /// The record value. `None` writes a tombstone.
    pub value: Option<Bytes>,
    /// The record headers. Headers named `redrive-*` are dropped.
    pub headers: Vec<Header>,
}

impl Output {
    /// Creates a record without headers.
    pub const fn new(to: OutputName, key: Option<Bytes>, value: Option<Bytes>) -> Self {
        Self {
            to,
            key,
            value,
            headers: Vec::new(),
        }
    }

    /// Replaces the headers.
    #[must_use]
    pub fn with_headers(self, headers: Vec<Header>) -> Self {
        Self { headers, ..self }
    }
}

/// Selects one of a pipeline's output topics.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OutputName {
    /// The topic configured as `output`.
    Main,
    /// The topic configured under this name in `outputs`.
    Named(Cow<'static, str>),
}

/// A failed handler call. [`Outcome::failed`] builds the common case.
///
/// ```
/// # mod redrive { pub use redrive_core::failure::outcome::*; }
/// use redrive::{Cause, Failure, Outcome};
///
/// let failure = Failure::new(Cause::status(429), "the quota is used up");
/// let throttled = Outcome::Failed(failure.with_retry_after(Some(std::time::Duration::from_secs(30))));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// What went wrong. [`crate::failure::classify::classify`] derives the class and reason from it.
    pub cause: Cause,
    /// Free text for operators, without the payload. It is truncated to
    /// [`crate::record::headers::LONGEST_DETAIL`] bytes when written.
    pub detail: String,
    /// The back-off that the downstream service asked for, as in HTTP's `Retry-After`. The record
    /// goes to its scheduled tier, or to the first later one that waits at least this long. If no
    /// tier does, it passes through several.
    pub retry_after: Option<Duration>,
    /// The host and port that a route has called, if that is not the server of the handler's URL.
    /// For an HTTP verify call, it is `verify.url`. Logs and reports show it in place of that URL.
    pub server: Option<Box<str>>,
}

impl Failure {
    /// Creates a failure without a back-off.
    pub fn new(cause: Cause, detail: impl Into<String>) -> Self {
        Self {
            cause,
            detail: detail.into(),
            retry_after: None,
            server: None,
        }
    }

    /// Sets [`Self::retry_after`].
    #[must_use]
    pub const fn with_retry_after(mut self, retry_after: Option<Duration>) -> Self {
        self.retry_after = retry_after;
        self
    }

    /// Returns whether the call can be repeated without knowing more. Ignores the configured rules:
    /// one may classify a timeout as permanent only so that it is never repeated.
    pub fn had_no_effect(&self) -> bool {
        classify(&[], self).verdict.class != Class::Unknown
            && !matches!(
                self.cause,
                Cause::Status {
                    status: 200..300,
                    ..
                }
            )
    }
}

/// The cause of a [`Failure`], from which its class is derived.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The handler classified the failure itself.
    Named {
        /// The class, which decides whether the record is retried.
        class: Class,
        /// The reason to report in headers, logs and metrics.
        reason: ReasonName,
    },
    /// The request was not sent: DNS, connect or TLS failed, or the connection was reset before the
    /// first byte. Transient by default.
    NotSent,
    /// The request was sent, but no complete response arrived before the timeout. Unknown by
    /// default.
    TimedOut,
    /// The request was sent, but the connection closed before the response was complete. Unknown by
    /// default.
    Cut,
    /// There is no usable token: its file is unreadable, or the token server is unavailable. The
    /// worker waits. This does not count as a failure of the record.
    NoToken,
    /// The call was not made because a schema is not available yet. The record waits. This does
    /// not count as its failure.
    NoSchema,
    /// The call was not made because the topology does not say what the record means. The record
    /// waits for another topology. This does not count as its failure.
    Unsettled,
    /// The call was made, but the topology does not say what its response means. The record waits
    /// as with [`Self::Unsettled`], and may have had its effect.
    UnsettledResponse,
    /// The call was not made because the record cannot be converted to the configured body format,
    /// or cannot fill the URL of its route. Poison by default.
    Undecodable(Reason),
    /// A complete HTTP response that is not 2xx, or that a failure rule matches.
    Status {
        /// The status code.
        status: u16,
        /// The response's `Redrive-Reason` header.
        reason: Option<ReasonName>,
        /// The business code in the response body.
        code: Option<String>,
        /// The response headers that failure rules refer to.
        headers: Vec<(String, String)>,
    },
}

impl Cause {
    /// Returns the cause for an HTTP response with this status and no reason, code or headers.
    pub const fn status(status: u16) -> Self {
        Self::Status {
            status,
            reason: None,
            code: None,
            headers: Vec::new(),
        }
    }

    /// The status of the response, if the cause is one.
    pub const fn http_status(&self) -> Option<u16> {
        if let Self::Status { status, .. } = self {
            Some(*status)
        } else {
            None
        }
    }

    /// Returns whether the failure happened before the handler was called.
    pub const fn precedes_call(&self) -> bool {
        matches!(
            self,
            Self::NoSchema | Self::Unsettled | Self::Undecodable(_)
        )
    }

    /// Returns whether the record waits for another topology.
    pub const fn is_unsettled(&self) -> bool {
        matches!(self, Self::Unsettled | Self::UnsettledResponse)
    }

    /// Returns whether the handler succeeded and only its output cannot be written.
    pub fn follows_success(&self) -> bool {
        matches!(self, Self::Named { reason, .. } if AFTER_SUCCESS.contains(reason))
    }
}

/// The server closed the connection before it had received the whole request.
pub const INCOMPLETE_REQUEST: ReasonName = ReasonName::from_static("incomplete-request");

/// The record cannot fill the URL of its route, so no request was sent.
pub const UNROUTABLE: Cause =
    Cause::Undecodable(Reason::Named(ReasonName::from_static("unroutable")));

/// The response to a batch has no usable result for the record.
pub const NO_RESULT: ReasonName = ReasonName::from_static("no-result");

/// The reason in the log while calls wait for a token.
pub const NO_TOKEN: ReasonName = ReasonName::from_static("no-token");

/// The handler wrote to an output that the topology does not have.
pub const NO_OUTPUT: ReasonName = ReasonName::from_static("no-such-output");

/// The handler's response is too large for a record.
pub const RESPONSE_TOO_LARGE: ReasonName = ReasonName::from_static("answer-too-large");
/// The handler's response does not match the output schema.
pub const ENCODE_FAILED: ReasonName = ReasonName::from_static("encode-failed");
/// The reasons for which the handler succeeded but its output cannot be written.
pub const AFTER_SUCCESS: [ReasonName; 3] = [NO_OUTPUT, RESPONSE_TOO_LARGE, ENCODE_FAILED];

/// The result of a verify call, which asks whether an earlier call with an unknown outcome took
/// effect.
///
/// ```
/// # mod redrive { pub use redrive_core::failure::outcome::*; }
/// use redrive::{Outcome, VerifyResult};
///
/// fn verify(payment_status: &str) -> VerifyResult {
///     match payment_status {
///         "captured" => VerifyResult::Applied(Outcome::done()),
///         "cancelled" => VerifyResult::NotApplied,
///         _ => VerifyResult::Pending,
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum VerifyResult {
    /// The call took effect. This is the outcome that it would have returned.
    Applied(Outcome),
    /// The call did not take effect, and no call still in flight will. It is safe to repeat.
    NotApplied,
    /// The call is still undecided. The record waits in the first tier and is verified again, until
    /// its deadline.
    Pending,
    /// The verify call itself failed, or its response was inconclusive.
    NoAnswer(Failure),
}

impl From<Undecodable> for Failure {
    fn from(Undecodable { detail, reason, .. }: Undecodable) -> Self {
        Self::new(Cause::Undecodable(reason), detail)
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::NotYet => Self::new(Cause::NoSchema, ""),
            DecodeError::Never(undecodable) => undecodable.into(),
        }
    }
}

/// Copies the trace context in `headers` to every output that has no `traceparent`.
pub fn pass_on_trace(headers: &[Header], outcome: &mut Outcome) {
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
