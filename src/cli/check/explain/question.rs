//! Parses the argument of `--explain`: a call result such as `status=429 retry-after=90`.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::failure::rule::Stage;
use redrive_topology::duration;

const PARTS: &str = "like 'status=429 retry-after=90'; the parts are status=, code=, header.NAME=, retry-after=, stage=, \
                     sent=, class=, attempt=, elapsed=, timeout, cut, success, poll";

/// A call result and the record's retry progress.
#[derive(Clone, Debug)]
pub(crate) struct ExplainQuery {
    pub(super) call: ExplainedCall,
    /// The attempt that the call belongs to, from 1.
    pub(super) attempt: u32,
    /// Time since the first attempt began.
    pub(super) elapsed: Duration,
}

/// The kind of call and its result. A 2xx response is represented as a failure, because a rule can
/// turn it into one.
#[derive(Clone, Debug)]
pub(super) enum ExplainedCall {
    Decoding,
    Execution(Failure),
    Verification(Failure),
    Poll(Failure),
}

/// The argument does not describe a valid call result.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{what}\nhint: {hint}")]
pub(crate) struct ParseExplainError {
    what: String,
    hint: &'static str,
}

impl FromStr for ExplainQuery {
    type Err = ParseExplainError;

    fn from_str(text: &str) -> Result<Self, ParseExplainError> {
        let mut parts = Parts::split(text)?;
        let attempt = parts.take("attempt", "a number from 1 to 1000000", |text| {
            text.parse()
                .ok()
                .filter(|attempt| (1..=1_000_000).contains(attempt))
        })?;
        let elapsed = parts.take("elapsed", TIME, time)?;
        let stage = parts.take(
            "stage",
            "decode, connect, send, response or verify",
            |text| {
                Stage::ALL
                    .into_iter()
                    .find(|stage| stage.as_str().eq_ignore_ascii_case(text))
            },
        )?;
        let sent: Option<bool> = parts.take("sent", "true or false", |text| {
            text.to_ascii_lowercase().parse().ok()
        })?;
        let described = parts.failure()?;
        let is_poll = described.is_some() && stage.is_none() && parts.has("poll")?;
        if let Some(name) = parts.0.keys().next() {
            return Err(ParseExplainError {
                what: format!("`{name}` is unknown, or does not go with the other parts"),
                hint: PARTS,
            });
        }
        let call = match (described, stage, sent) {
            (described, Some(Stage::Verify), _) => {
                ExplainedCall::Verification(described.unwrap_or_else(|| bare(Cause::TimedOut)))
            }
            (Some(failure), _, _) if is_poll => ExplainedCall::Poll(failure),
            (Some(failure), _, _) => ExplainedCall::Execution(failure),
            (None, Some(Stage::Decode), _) => ExplainedCall::Decoding,
            (None, Some(Stage::Connect), _) | (None, None, Some(false)) => {
                ExplainedCall::Execution(bare(Cause::NotSent))
            }
            (None, Some(Stage::Send), _) | (None, None, Some(true)) => {
                ExplainedCall::Execution(bare(Cause::TimedOut))
            }
            (None, Some(Stage::Response), _) | (None, None, None) => {
                return Err(ParseExplainError {
                    what: "the call's result is missing".to_owned(),
                    hint: PARTS,
                });
            }
        };
        let at = match &call {
            ExplainedCall::Decoding => Stage::Decode,
            ExplainedCall::Execution(failure) | ExplainedCall::Poll(failure) => {
                Stage::of(&failure.cause)
            }
            ExplainedCall::Verification(_) => Stage::Verify,
        };
        if stage.is_some_and(|stage| stage != at) || sent.is_some_and(|sent| sent != at.is_sent()) {
            let what = format!(
                "such a call has `stage={}` and `sent={}`",
                at.as_str(),
                at.is_sent()
            );
            return Err(ParseExplainError {
                what,
                hint: "remove the conflicting part",
            });
        }
        Ok(Self {
            call,
            attempt: attempt.unwrap_or(1),
            elapsed: elapsed.unwrap_or_default(),
        })
    }
}

/// The parts not yet consumed, by lowercase name.
struct Parts<'a>(BTreeMap<String, &'a str>);

impl<'a> Parts<'a> {
    fn split(text: &'a str) -> Result<Self, ParseExplainError> {
        let mut quoted = false;
        let words = text.split(|c: char| {
            quoted ^= c == '"';
            c.is_whitespace() && !quoted
        });
        let mut parts = BTreeMap::new();
        for word in words.filter(|word| !word.is_empty()) {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let name = name.to_ascii_lowercase();
            let name = if name == "header.retry-after" {
                "retry-after"
            } else {
                &name
            };
            if parts
                .insert(name.to_owned(), value.trim_matches('"'))
                .is_some()
            {
                return Err(ParseExplainError {
                    what: format!("`{name}` is given twice"),
                    hint: "keep one",
                });
            }
        }
        if quoted {
            return Err(ParseExplainError {
                what: "a quote is not closed".to_owned(),
                hint: "like code=\"no funds\"",
            });
        }
        Ok(Self(parts))
    }

    fn take<T>(
        &mut self,
        name: &str,
        hint: &'static str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, ParseExplainError> {
        let bad = |text| ParseExplainError {
            what: format!("`{name}` cannot be `{text}`"),
            hint,
        };
        self.0
            .remove(name)
            .map(|text| read(text).ok_or_else(|| bad(text)))
            .transpose()
    }

    fn has(&mut self, word: &str) -> Result<bool, ParseExplainError> {
        Ok(self
            .take(word, "this part takes no value", |text| {
                text.is_empty().then_some(())
            })?
            .is_some())
    }

    fn failure(&mut self) -> Result<Option<Failure>, ParseExplainError> {
        for (word, cause) in [("timeout", Cause::TimedOut), ("cut", Cause::Cut)] {
            if self.has(word)? {
                return Ok(Some(bare(cause)));
            }
        }
        let retry_after = self.take("retry-after", TIME, time)?;
        let classes = "permanent, transient, throttled, unknown or poison";
        if let Some(class) = self.take("class", classes, |text| {
            text.to_ascii_lowercase().parse().ok()
        })? {
            let hint = "pass the failure's reason as `code`: 'class=transient code=no-stock'";
            let reason = self.take("code", hint, |text| text.parse().ok())?;
            let reason = reason.ok_or_else(|| ParseExplainError {
                what: "`class` needs a `code`".to_owned(),
                hint,
            })?;
            return Ok(Some(
                bare(Cause::Named { class, reason }).with_retry_after(retry_after),
            ));
        }
        let status = match self.has("success")? {
            true => Some(200),
            false => self.take("status", "a number from 200 to 599", |text| {
                text.parse()
                    .ok()
                    .filter(|status| (200..600).contains(status))
            })?,
        };
        let code = self.0.remove("code").map(str::to_owned);
        let reason = self
            .0
            .get("header.redrive-reason")
            .and_then(|text| text.parse().ok());
        // As for the header of a real response.
        let retry_after = retry_after.map(|wait| {
            Duration::from_secs(
                wait.as_secs()
                    .saturating_add((wait.subsec_nanos() > 0).into()),
            )
        });
        let mut headers = Vec::from_iter(
            retry_after.map(|wait| ("retry-after".to_owned(), wait.as_secs().to_string())),
        );
        self.0.retain(|name, value| {
            let header = name.strip_prefix("header.");
            headers.extend(header.map(|name| (name.to_owned(), (*value).to_owned())));
            header.is_none()
        });
        if status.is_none() && (code.is_some() || !headers.is_empty()) {
            let what = "a code or header needs a response status".to_owned();
            return Err(ParseExplainError {
                what,
                hint: "add status= for an HTTP handler, or class= for a consumer or any other handler: 'class=transient code=no-stock'",
            });
        }
        Ok(status.map(|status| {
            bare(Cause::Status {
                status,
                reason,
                code,
                headers,
            })
            .with_retry_after(retry_after)
        }))
    }
}

const TIME: &str = "seconds, or a time like 90s or 2h";

fn time(text: &str) -> Option<Duration> {
    duration::parse(text)
        .or_else(|_| duration::parse(&format!("{text}s")))
        .ok()
}

fn bare(cause: Cause) -> Failure {
    Failure::new(cause, "")
}
