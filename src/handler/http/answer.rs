//! From an HTTP answer to an outcome.

use std::collections::BTreeSet;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName};
use hyper::{Response, StatusCode, Version};
use serde_json::Value;
use tower::BoxError;

use crate::core::class::Class;
use crate::core::classify::classify;
use crate::core::envelope::Envelope;
use crate::core::outcome::{ANSWER_TOO_LARGE, Cause, Failure, Outcome};
use crate::core::pointer::Pointer;
use crate::core::rule::{Rule, Stage};
use crate::handler::http::retry_after;
use crate::handler::passthrough::Answer;

/// The longest body that becomes a record: what Kafka takes where nobody changed `message.max.bytes`.
/// No more is read of any answer: the connection is closed instead of used again.
const LONGEST_ANSWER: usize = 1024 * 1024;

/// How much of an explanation is shown, in characters.
const SHOWN: usize = 200;

const REDRIVE_REASON: HeaderName = HeaderName::from_static("redrive-reason");

/// An answer that has come to its end.
pub(super) struct Whole {
    pub(super) status: StatusCode,
    headers: HeaderMap,
    body: Body,
}

impl Whole {
    pub(super) async fn read(response: Response<Incoming>) -> Result<Self, BoxError> {
        let (head, mut incoming) = response.into_parts();
        let body = body(&mut incoming, LONGEST_ANSWER).await?;
        // The client takes a stream that is reset without an error for one that has ended.
        if head.version == Version::HTTP_2 && matches!(body, Body::Whole(_)) && !incoming.is_end_stream() {
            return Err("the stream was reset before the end of the answer".into());
        }
        Ok(Self { status: head.status, headers: head.headers, body })
    }
}

/// Takes from answers what the pipeline goes by.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) rules: Vec<Rule>,
    code: Option<Pointer>,
    /// The headers that rules name.
    named: BTreeSet<String>,
    success: Scrutiny,
    answer: Answer,
}

/// How much of a 2xx answer rules look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scrutiny {
    Nothing,
    Head,
    Body,
}

impl Reader {
    pub(super) fn new(rules: &[Rule], code: Option<Pointer>, answer: Answer) -> Self {
        let conditions = || rules.iter().map(|rule| &rule.when);
        let named = conditions().flat_map(|when| &when.headers).map(|(name, _)| name.clone()).collect();
        let success = conditions()
            .filter(|when| when.may_match_success() && when.stage != Some(Stage::Verify))
            .map(|when| if when.code.is_empty() { Scrutiny::Head } else { Scrutiny::Body })
            .fold(Scrutiny::Nothing, Ord::max);
        Self { rules: rules.to_vec(), code, named, success, answer }
    }

    /// The outcome of an answer whose status says that the work is done.
    pub(super) fn result(&self, whole: Whole, envelope: &Envelope) -> Outcome {
        let status = whole.status;
        if self.success != Scrutiny::Nothing && status.is_success() {
            let failure = self.failure(&whole);
            if classify(&self.rules, &failure).rule.is_some() {
                return Outcome::Failed(failure);
            }
        }
        match (whole.body, self.answer) {
            (Body::Whole(value), Answer::Written) if status != StatusCode::NO_CONTENT => {
                Outcome::output(envelope, Some(value))
            }
            (Body::Whole(_), _) => Outcome::done(),
            // Unless its code, which was not read, might have said no.
            (Body::Longer, Answer::Ignored) if self.success != Scrutiny::Body => Outcome::done(),
            (Body::Longer, _) => {
                let detail = format!("{status} with a body of more than {LONGEST_ANSWER} bytes");
                Outcome::failed(Class::Permanent, ANSWER_TOO_LARGE, detail)
            }
        }
    }

    /// An answer in the parts that rules match.
    pub(super) fn failure(&self, Whole { status, headers, body }: &Whole) -> Failure {
        let body: &[u8] = match body {
            Body::Whole(bytes) => bytes,
            Body::Longer => &[],
        };
        let reason = headers.get(REDRIVE_REASON).and_then(|reason| reason.to_str().ok()?.parse().ok());
        let code = self.code.as_ref().and_then(|place| code(body, place));
        let named = self.named.iter().flat_map(|name| {
            let values = headers.get_all(name).into_iter();
            values.map(|value| (name.clone(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
        });
        let mut detail = status.to_string();
        if let Some(code) = code.as_ref().and_then(|code| Explains::Plain.text(code.as_bytes())) {
            detail = format!("{detail}, code `{code}`");
        }
        // The body of a 2xx is a result, whatever its type.
        let explains = if status.is_success() { Explains::Nothing } else { Explains::by(headers) };
        if let Some(text) = explains.text(body) {
            detail = format!("{detail}: {text}");
        }
        let cause = Cause::Status { status: status.as_u16(), reason, code, headers: named.collect() };
        Failure { cause, detail, retry_after: retry_after::read(headers) }
    }
}

/// The string or the number at this place of a JSON body. A byte order mark is passed over (RFC 8259, section 8.1).
fn code(body: &[u8], place: &Pointer) -> Option<String> {
    let document: Value = serde_json::from_slice(body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body)).ok()?;
    match document.pointer(place.as_str())? {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The body of an answer.
enum Body {
    /// All of it.
    Whole(Bytes),
    /// More than the limit; the rest was not read.
    Longer,
}

/// Reads a body to its end, so that its connection can be used again.
async fn body(incoming: &mut Incoming, limit: usize) -> Result<Body, hyper::Error> {
    let expected = usize::try_from(incoming.size_hint().lower()).unwrap_or(usize::MAX);
    if expected > limit {
        return Ok(Body::Longer);
    }
    // Copied even where it comes in one piece, which would keep a connection's whole buffer until it is committed.
    let mut all = Vec::with_capacity(expected);
    while let Some(frame) = incoming.frame().await {
        let piece = frame?.into_data().unwrap_or_default();
        if all.len().saturating_add(piece.len()) > limit {
            return Ok(Body::Longer);
        }
        all.extend_from_slice(&piece);
    }
    Ok(Body::Whole(all.into()))
}

/// Which part of a body is written for people. Any other may hold the payload, which belongs in no log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Explains {
    /// `text/plain`: all of it.
    Plain,
    /// `application/problem+json` (RFC 9457): its title and detail.
    Problem,
    /// None.
    Nothing,
}

impl Explains {
    fn by(headers: &HeaderMap) -> Self {
        let full = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let essence = full.split(';').next().unwrap_or_default().trim();
        if essence.eq_ignore_ascii_case("text/plain") {
            Self::Plain
        } else if essence.eq_ignore_ascii_case("application/problem+json") {
            Self::Problem
        } else {
            Self::Nothing
        }
    }

    /// The text for people, on one line and cut; `None` where there is none.
    fn text(self, body: &[u8]) -> Option<String> {
        let text = match self {
            Self::Plain => String::from_utf8_lossy(body).into_owned(),
            Self::Problem => {
                let problem: Value = serde_json::from_slice(body).ok()?;
                let part = |name| problem.get(name).and_then(Value::as_str);
                let parts: Vec<_> = [part("title"), part("detail")].into_iter().flatten().collect();
                parts.join(": ")
            }
            Self::Nothing => return None,
        };
        let line = text.trim().chars().map(|letter| if letter.is_control() { ' ' } else { letter });
        let line: String = line.take(SHOWN).collect();
        (!line.is_empty()).then_some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_is_one_short_line() {
        let body = format!("no stock\r\nfor {}", "x".repeat(300));
        let text = Explains::Plain.text(body.as_bytes()).unwrap();
        assert!(text.starts_with("no stock  for xxx"), "{text}");
        assert_eq!(text.chars().count(), SHOWN);
    }

    #[test]
    fn of_a_problem_only_title_and_detail_are_shown() {
        let body = br#"{"title":"No stock","detail":"3 left","card":"4111111111111111"}"#;
        assert_eq!(Explains::Problem.text(body).as_deref(), Some("No stock: 3 left"));
        assert_eq!(Explains::Problem.text(b"{"), None);
        assert_eq!(Explains::Problem.text(b"{}"), None);
    }

    #[test]
    fn what_is_not_written_for_people_is_not_shown() {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, "application/json".parse().unwrap());
        assert_eq!(Explains::by(&headers), Explains::Nothing);
        headers.insert(CONTENT_TYPE, "Text/Plain; charset=utf-8".parse().unwrap());
        assert_eq!(Explains::by(&headers), Explains::Plain);
    }
}
