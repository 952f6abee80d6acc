//! URLs with placeholders for record data, which can never change the host or leave its segment.

use hyper::Uri;
use url::Url;

use crate::BuildHandlerError;
use crate::http::request;
use redrive_core::record::envelope::Envelope;
use redrive_topology::model::Verify;

/// Stands for a placeholder during URL normalization, which leaves these characters unchanged.
const MARK: &str = "~redrive~placeholder~";

#[derive(Debug)]
pub(super) struct UrlTemplate {
    /// The normalized URL, with [`MARK`] for each placeholder.
    url: Url,
    /// How many of the placeholders are in the path. The others are in the query.
    in_path: usize,
}

impl UrlTemplate {
    /// `literals` is the text before, between and after the placeholders. `None` if normalization
    /// removes a placeholder, or if one is outside the path and the query.
    pub(super) fn new(literals: &[impl AsRef<str>]) -> Result<Option<Self>, BuildHandlerError> {
        let literals: Vec<&str> = literals.iter().map(AsRef::as_ref).collect();
        let (url, _) = request::url(&literals.join(MARK))?;
        let in_path = url.path().matches(MARK).count();
        let in_query = url.query().unwrap_or_default().matches(MARK).count();
        Ok((in_path + in_query + 1 == literals.len()).then_some(Self { url, in_path }))
    }

    /// For the scheme and the host.
    pub(super) const fn url(&self) -> &Url {
        &self.url
    }

    /// Encodes the value of the placeholder with this index. `None` if a URL cannot represent it.
    ///
    /// Parsers resolve `.` and `..` even as `%2E`
    /// (<https://url.spec.whatwg.org/#double-dot-path-segment>), and proxies such as nginx also do
    /// so between `%2F`. An empty value would address the whole collection.
    pub(super) fn encode(&self, index: usize, value: &[u8]) -> Option<String> {
        let mut parts = value.split(|byte| matches!(byte, b'/' | b'\\'));
        let has_dots = index < self.in_path && parts.any(|part| matches!(part, b"." | b".."));
        (!value.is_empty() && !has_dots).then(|| redrive_core::text::url::encode(value))
    }

    /// Inserts values from [`Self::encode`]. `None` if the URL is too long, or would be normalized
    /// to another one.
    pub(super) fn fill(&self, values: impl IntoIterator<Item = String>) -> Option<Uri> {
        let mut literals = self.url.as_str().split(MARK);
        let mut text = literals.next()?.to_owned();
        for (value, literal) in values.into_iter().zip(literals) {
            text.extend([&value, literal]);
        }
        Url::parse(&text).ok().filter(|url| url.as_str() == text)?;
        Uri::try_from(text).ok()
    }
}

/// A URL with `{operation-id}`, and possibly `{topic}`.
#[derive(Debug)]
pub(super) struct OperationUrl {
    template: UrlTemplate,
    /// For each placeholder, whether it is `{topic}` and not `{operation-id}`.
    is_topic: Vec<bool>,
}

impl OperationUrl {
    pub(super) fn new(url: &str) -> Result<Self, BuildHandlerError> {
        let mut literals = Vec::new();
        let mut is_topic = Vec::new();
        for between_ids in url.split(Verify::PLACEHOLDER) {
            for (index, literal) in between_ids.split("{topic}").enumerate() {
                if !literals.is_empty() {
                    is_topic.push(index > 0);
                }
                literals.push(literal);
            }
        }
        let has_operation_id = is_topic.contains(&false);
        if let Some(template) = UrlTemplate::new(&literals)?
            && has_operation_id
        {
            return Ok(Self { template, is_topic });
        }
        Err(BuildHandlerError::Url {
            url: url.split('?').next().unwrap_or_default().to_owned(),
            why: "it is the same for every operation".to_owned(),
            hint: "`{operation-id}` in its path or query, with no `..` after it",
        })
    }

    /// For the scheme and the host.
    pub(super) const fn server(&self) -> &Url {
        self.template.url()
    }

    /// `None` if the URL cannot represent the ID.
    pub(super) fn fill(&self, envelope: &Envelope) -> Option<Uri> {
        let id = envelope.operation_id();
        let topic = envelope.origin.topic.as_str();
        let values = self.is_topic.iter().enumerate().map(|(index, is_topic)| {
            let value: &[u8] = if *is_topic { topic.as_bytes() } else { &id };
            self.template.encode(index, value)
        });
        self.template.fill(values.collect::<Option<Vec<_>>>()?)
    }
}
