//! Records the requests and responses of a handler, for `redrive try`. Workers record nothing.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderMap};
use hyper::{Method, StatusCode, Uri};
use percent_encoding::percent_decode;

use crate::http::BATCH_MEDIA_TYPE;
use crate::http::client::{EndpointClient, HttpRequest, body_of};
use crate::http::response_body::{FullResponse, ResponseBody};

/// The exchanges of one handler, oldest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Recording(Arc<Mutex<Vec<Exchange>>>);

/// One request and its response.
#[derive(Clone, Debug)]
pub struct Exchange {
    pub method: Method,
    pub url: Uri,
    /// Includes those that the client adds. Tokens and secret headers are marked as sensitive.
    pub headers: HeaderMap,
    pub body: Bytes,
    pub format: BodyFormat,
    /// `None` if no complete response arrived.
    pub response: Option<RecordedResponse>,
}

/// A response, after its content coding is removed.
#[derive(Clone, Debug)]
pub struct RecordedResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The body, or why it is unusable.
    pub body: Result<Bytes, String>,
    pub format: BodyFormat,
}

/// How a body carries record data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFormat {
    /// The body is one value, or an error message.
    Plain,
    /// A batch, the response to one, or a list of outputs. Keys and values may be in base64.
    Records,
}

impl Recording {
    /// Removes and returns the exchanges so far.
    pub fn take(&self) -> Vec<Exchange> {
        std::mem::take(&mut self.exchanges())
    }

    pub(super) fn add(
        &self,
        client: &EndpointClient,
        mut request: HttpRequest,
        response: Option<&FullResponse>,
    ) {
        let url = request.uri().clone();
        if let EndpointClient::Http1(client) = client {
            client.set_target(&mut request);
        }
        let body = body_of(&request);
        let (head, _) = request.into_parts();
        let format = match head.headers.get(CONTENT_TYPE) {
            Some(declared) if declared == BATCH_MEDIA_TYPE => BodyFormat::Records,
            Some(_) | None => BodyFormat::Plain,
        };
        let response = response.map(|response| RecordedResponse {
            format: if response.has_outputs() {
                BodyFormat::Records
            } else {
                format
            },
            status: response.status,
            headers: response.headers.clone(),
            body: match &response.body {
                ResponseBody::Whole(bytes) => Ok(bytes.clone()),
                ResponseBody::Longer(limit) => Err(format!("more than {limit} bytes")),
                ResponseBody::Undecodable(why) => Err(why.clone()),
            },
        });
        self.exchanges().push(Exchange {
            method: head.method,
            url,
            headers: head.headers,
            body,
            format,
            response,
        });
    }

    fn exchanges(&self) -> MutexGuard<'_, Vec<Exchange>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes the percent-encoding that ids and CloudEvents attributes have in headers and URLs.
pub fn percent_decoded(encoded: &[u8]) -> Vec<u8> {
    percent_decode(encoded).collect()
}
