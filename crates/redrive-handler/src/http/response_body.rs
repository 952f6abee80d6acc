//! Reads a response to its end, within the size limit, and removes its content coding.

use std::io::{self, Read};

use bytes::Bytes;
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::http::response::Parts;
use hyper::{Response, StatusCode, Version};
use tokio::time::timeout_at;
use tower::BoxError;

use crate::Delivery;
use crate::http::payload_headers::media_type;
use crate::http::{CallLimits, outputs, transport_failure};
use crate::passthrough::OutputMode;
use redrive_core::failure::outcome::{Cause, Failure};

/// Far more than a framework's error message with its stack trace.
const ERROR_SIZE: usize = 64 << 10;

/// The largest bodies that a call has a use for. A larger one is read and discarded, because thousands
/// of calls may be in flight, and the memory budget counts only outputs.
#[derive(Clone, Copy, Debug)]
pub(super) struct BodyUse {
    success: usize,
    error: usize,
}

impl BodyUse {
    pub(super) const ALL: Self = Self {
        success: usize::MAX,
        error: usize::MAX,
    };

    /// For a call whose response is only an output or an error message.
    pub(super) fn of_call(output_mode: OutputMode, delivery: &Delivery) -> Self {
        Self {
            success: match output_mode {
                OutputMode::Written => usize::MAX,
                OutputMode::Ignored => 0,
            },
            // An error may quote the record, with escapes.
            error: ERROR_SIZE + 2 * delivery.body().map_or(0, Bytes::len),
        }
    }

    fn largest(self, head: &Parts) -> usize {
        if !head.status.is_success() {
            self.error
        } else if head.status == StatusCode::ACCEPTED || declares_outputs(&head.headers) {
            // A 202 may name a job.
            usize::MAX
        } else {
            self.success
        }
    }
}

/// A complete response.
#[derive(Clone)]
pub(super) struct FullResponse {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: ResponseBody,
    /// The token of its request, which it may quote.
    pub(super) bearer: Option<HeaderValue>,
}

#[derive(Clone)]
pub(super) enum ResponseBody {
    Whole(Bytes),
    /// The body exceeds this limit. Beyond `max-response-size` it is not read, so the connection is closed.
    Longer(usize),
    /// Its content coding cannot be removed, for this reason.
    Undecodable(String),
}

impl FullResponse {
    /// If the body ends early the outcome is unknown, whatever the status said.
    pub(super) async fn read(
        response: Response<Incoming>,
        bounds: CallLimits,
    ) -> Result<Self, Failure> {
        let (head, incoming) = response.into_parts();
        let body = if incoming.is_end_stream() {
            ResponseBody::Whole(Bytes::new())
        } else {
            let kept = bounds.body_use.largest(&head);
            let body = body(incoming, head.version, kept, bounds.max_response_size);
            timeout_at(bounds.deadline, body)
                .await
                .map_err(|_| bounds.timed_out())?
                .map_err(|error| transport_failure(Cause::Cut, &*error))?
        };
        Ok(Self {
            status: head.status,
            headers: head.headers,
            body,
            bearer: None,
        })
    }

    /// The body; empty if it cannot be used.
    pub(super) fn bytes(&self) -> &[u8] {
        match &self.body {
            ResponseBody::Whole(bytes) => bytes,
            ResponseBody::Longer(_) | ResponseBody::Undecodable(_) => &[],
        }
    }

    /// Whether the body is a list of outputs.
    pub(super) fn has_outputs(&self) -> bool {
        declares_outputs(&self.headers)
    }

    /// Removes content codings, the last one first (RFC 9110, section 8.4). `limit` applies to the result.
    pub(super) fn decode(&mut self, limit: usize) {
        if !self.headers.contains_key(CONTENT_ENCODING) {
            return;
        }
        let lines = self
            .headers
            .get_all(CONTENT_ENCODING)
            .into_iter()
            .filter_map(|line| line.to_str().ok());
        let codings: Vec<_> = lines
            .flat_map(|line| line.split(','))
            .map(|name| name.trim().to_ascii_lowercase())
            .collect();
        self.headers.remove(CONTENT_ENCODING);
        for coding in codings.iter().rev() {
            let coded = self.bytes();
            let decoded = match coding.as_str() {
                _ if coded.is_empty() => return,
                "gzip" | "x-gzip" => inflate(MultiGzDecoder::new(coded), limit),
                "deflate" => inflate(ZlibDecoder::new(coded), limit),
                "br" | "zstd" | "compress" => {
                    Err(io::Error::other("only gzip and deflate are supported"))
                }
                // Some servers put a character set or `none` here.
                _ => continue,
            };
            self.body = decoded.unwrap_or_else(|error| {
                ResponseBody::Undecodable(format!("`Content-Encoding: {coding}`: {error}"))
            });
        }
    }
}

fn declares_outputs(headers: &HeaderMap) -> bool {
    let declared = headers
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    declared.is_some_and(|text| media_type(text).eq_ignore_ascii_case(outputs::MEDIA_TYPE))
}

/// Reads up to `limit` bytes, and returns them unless there are more than `kept`.
async fn body(
    mut incoming: Incoming,
    version: Version,
    kept: usize,
    limit: usize,
) -> Result<ResponseBody, BoxError> {
    let expected = usize::try_from(incoming.size_hint().lower()).unwrap_or(usize::MAX);
    if expected > limit {
        return Ok(ResponseBody::Longer(limit));
    }
    // Copy even a single chunk, which would otherwise keep the connection's whole buffer alive
    // until the commit.
    let mut all = Vec::with_capacity(if expected > kept { 0 } else { expected });
    let mut length = 0_usize;
    while let Some(frame) = incoming.frame().await {
        let piece = frame?.into_data().unwrap_or_default();
        length = length.saturating_add(piece.len());
        if length > limit {
            return Ok(ResponseBody::Longer(limit));
        }
        if length.max(expected) <= kept {
            all.extend_from_slice(&piece);
        }
    }
    // hyper treats a stream that is reset without an error as complete.
    if version == Version::HTTP_2 && !incoming.is_end_stream() {
        return Err("the stream was reset before the end of the response".into());
    }
    Ok(if length > kept {
        ResponseBody::Longer(kept)
    } else {
        ResponseBody::Whole(all.into())
    })
}

fn inflate(decoder: impl Read, limit: usize) -> io::Result<ResponseBody> {
    let mut all = Vec::new();
    decoder
        .take(u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1))
        .read_to_end(&mut all)?;
    Ok(if all.len() > limit {
        ResponseBody::Longer(limit)
    } else {
        ResponseBody::Whole(all.into())
    })
}
