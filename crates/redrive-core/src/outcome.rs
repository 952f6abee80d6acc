//! What a handler answered.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;

use crate::class::{Class, Reason, ReasonName};
use crate::envelope::Envelope;
use crate::record::Header;

/// The end of one execution.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Outcome {
    /// The work is done; these records are its output, in order. Empty: nothing to write.
    Done(Vec<Output>),
    /// The work is not done, or nobody knows.
    Failed(Failure),
}

impl Outcome {
    /// The work is done and there is nothing to write.
    pub const fn done() -> Self {
        Self::Done(Vec::new())
    }

    /// The work is done, with one output record: this value under the key and the foreign headers of `envelope`.
    pub fn output(envelope: &Envelope, value: Option<Bytes>) -> Self {
        let (key, headers) = (envelope.key.clone(), envelope.foreign.clone());
        Self::Done(vec![Output {
            to: OutputName::Main,
            key,
            value,
            headers,
        }])
    }

    /// The work is not done, of a class and for a reason that the handler knows. `detail` is for people: without the
    /// payload, since it is written to headers and logs.
    pub fn failed(class: Class, reason: ReasonName, detail: impl Into<String>) -> Self {
        let cause = Cause::Named { class, reason };
        Self::Failed(Failure {
            cause,
            detail: detail.into(),
            retry_after: None,
        })
    }
}

/// One record of a handler's output. Its event id and operation id are added when it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// Which of the pipeline's outputs.
    pub to: OutputName,
    /// The key, which decides the partition as Java's default partitioner does.
    pub key: Option<Bytes>,
    /// The value; `None` writes a tombstone.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<Header>,
}

/// Which of a pipeline's outputs a record goes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutputName {
    /// The topic that `output` names.
    Main,
    /// The topic of this name under `outputs`.
    Named(Cow<'static, str>),
}

/// A failed execution, in parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// What is known of it; [`crate::classify::classify`] makes class and reason of it.
    pub cause: Cause,
    /// A text for people, without the payload; cut to [`crate::headers::LONGEST_DETAIL`] bytes when written.
    pub detail: String,
    /// How long the dependency asked to be left alone.
    pub retry_after: Option<Duration>,
}

/// The parts of a failure that decide its class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The handler knows the class itself.
    Named {
        /// The class.
        class: Class,
        /// The reason.
        reason: ReasonName,
    },
    /// Nothing was sent: resolving, connecting, TLS, or a reset before the first byte of the request.
    NotSent,
    /// The request went out, and no complete answer came within the time limit.
    TimedOut,
    /// The request went out, and the connection ended before the answer was whole.
    Cut,
    /// The token was refused, and its file cannot be read. No failure of the record: the worker waits.
    NoToken,
    /// A schema that the call needs is not there yet, and it was not made. No failure of the record: it waits.
    NoSchema,
    /// The record cannot be given to the handler as the topology says, for this reason, and no call was made.
    Undecodable(Reason),
    /// A whole HTTP answer other than 2xx, or one that a rule matches.
    Status {
        /// The status code.
        status: u16,
        /// The `Redrive-Reason` that the answer named.
        reason: Option<ReasonName>,
        /// The business code in its body.
        code: Option<String>,
        /// Those of its headers that rules name.
        headers: Vec<(String, String)>,
    },
}

impl Cause {
    /// An answer that says nothing but its status.
    pub const fn status(status: u16) -> Self {
        Self::Status {
            status,
            reason: None,
            code: None,
            headers: Vec::new(),
        }
    }

    /// Whether the handler has not seen the record at all.
    pub const fn precedes_call(&self) -> bool {
        matches!(self, Self::NoSchema | Self::Undecodable(_))
    }

    /// Whether the work is done, and only its result cannot be written.
    pub fn follows_success(&self) -> bool {
        matches!(self, Self::Named { reason, .. } if AFTER_SUCCESS.contains(reason))
    }
}

/// The handler wrote to an output that the topology does not have.
pub const NO_OUTPUT: ReasonName = ReasonName::from_static("no-such-output");

/// The handler's answer is too long to become a record.
pub const ANSWER_TOO_LARGE: ReasonName = ReasonName::from_static("answer-too-large");
/// The handler's answer does not fit the schema of the output.
pub const ENCODE_FAILED: ReasonName = ReasonName::from_static("encode-failed");
/// The reasons of work that is done.
pub const AFTER_SUCCESS: [ReasonName; 3] = [NO_OUTPUT, ANSWER_TOO_LARGE, ENCODE_FAILED];

/// The answer to the question whether the work of a record was done.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum VerifyResult {
    /// It was, and this is what its execution would have answered.
    Applied(Outcome),
    /// It was not, and will not be by a call that is still under way.
    NotApplied,
    /// It is not decided yet.
    Pending,
    /// Anything else.
    NoAnswer(Failure),
}

/// Class and reason of a failed execution.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Verdict {
    /// The class.
    pub class: Class,
    /// The reason.
    pub reason: Reason,
}
