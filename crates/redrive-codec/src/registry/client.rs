//! Makes one attempt to fetch a schema and its references from any of the registry's URLs.
//!
//! A schema is missing only if every URL reports that.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schema_registry_converter::schema_registry_common::{
    RawRegisteredSchema, RegisteredReference, SrCall,
};

use super::endpoint::Endpoint;
use super::login::Login;
use super::response::LATEST;
use super::{LookupKey, encryption};
use crate::frame::SchemaName;
use crate::schema::{CompiledSchema, LARGEST, ReferencedSchema, SchemaKind};
use redrive_auth::http_client_builder;
use redrive_auth::tls::Trust;
use redrive_topology::model::{Format, OutputSchema, SchemaRegistry};

/// The characters escaped in a subject name. The library escapes only `/`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b':');
/// The limit on direct and transitive references.
const MOST_REFERENCES: usize = 1_000;

/// Why an attempt failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Unavailable(String),
}

pub(super) struct RegistryClient {
    endpoints: Vec<Endpoint>,
    auto_register: bool,
    /// The index of the URL that last responded.
    first: AtomicUsize,
}

impl RegistryClient {
    pub(super) fn new(settings: &SchemaRegistry) -> Result<Self, String> {
        let login = Login::new(settings)?;
        let endpoints = settings.urls.iter().map(|url| {
            let trust = if url.plain.starts_with("http:") {
                Trust::Nobody
            } else {
                Trust::System(settings.ca_file.as_deref())
            };
            let http = http_client_builder(trust, &settings.login)?;
            Endpoint::new(url, http, login.clone(), settings.timeout)
        });
        Ok(Self {
            endpoints: endpoints.collect::<Result<_, _>>()?,
            auto_register: settings.auto_register,
            first: AtomicUsize::new(0),
        })
    }

    pub(super) async fn fetch(&self, wanted: &LookupKey) -> Result<CompiledSchema, FetchError> {
        let (what, fetched) = match wanted {
            LookupKey::Named(name, subject) => {
                (format!("schema `{name}`"), self.named(*name, subject).await)
            }
            LookupKey::Output(schema, subject) => (
                "the schema of the output".to_owned(),
                self.of_output(schema, subject).await,
            ),
        };
        fetched.map_err(|miss| match miss {
            FetchError::NotFound(message) => {
                FetchError::NotFound(format!("the registry does not have {what}: {message}"))
            }
            FetchError::Unavailable(message) => {
                FetchError::Unavailable(format!("cannot fetch {what}: {message}"))
            }
        })
    }

    /// Looks up the latest version of a subject. A missing subject counts as success.
    pub(super) async fn probe(&self, subject: &str) -> Result<(), String> {
        match self.call(SrCall::GetLatest(&escaped(subject)), None).await {
            Ok(_) | Err(FetchError::NotFound(_)) => Ok(()),
            Err(FetchError::Unavailable(message)) => Err(message),
        }
    }

    async fn named(&self, name: SchemaName, subject: &str) -> Result<CompiledSchema, FetchError> {
        let guid = name.to_string();
        let call = name.id().map_or(SrCall::GetByGuid(&guid), SrCall::GetById);
        let query = name.id().map(|_| format!("subject={}", escaped(subject)));
        let found = match self.call(call, query.as_deref()).await {
            // Producers may use another subject name strategy, and a registry may treat the subject as a filter.
            Err(FetchError::NotFound(_)) if query.is_some() && context(subject).is_none() => {
                self.call(call, None).await
            }
            found => found,
        };
        let found = found?;
        Ok(CompiledSchema {
            encryption_rule: encryption::rule_of(&found),
            ..self
                .parse_with_references(name.id(), found, subject)
                .await?
        })
    }

    async fn of_output(
        &self,
        wanted: &OutputSchema,
        topic_subject: &str,
    ) -> Result<CompiledSchema, FetchError> {
        let (subject, found) = match wanted {
            OutputSchema::Id(id) => {
                return usable(self.named(SchemaName::Id(*id), topic_subject).await?);
            }
            OutputSchema::Latest { subject } => (
                subject,
                self.call(SrCall::GetLatest(&escaped(subject)), None).await,
            ),
            OutputSchema::Given { subject, text } => {
                let escaped = escaped(subject);
                let body = serde_json::json!({ "schema": text }).to_string();
                // Look it up first, so that read-only credentials work for a registered schema.
                let found = match self
                    .call(SrCall::PostForVersion(&escaped, &body), None)
                    .await
                {
                    Err(FetchError::NotFound(_)) if self.auto_register => {
                        self.call(SrCall::PostNew(&escaped, &body), None).await
                    }
                    found => found,
                };
                (subject, found)
            }
        };
        let found = found.map_err(|miss| match miss {
            FetchError::NotFound(message) => {
                FetchError::NotFound(format!("register it under subject `{subject}`; {message}"))
            }
            away @ FetchError::Unavailable(_) => away,
        })?;
        let id = found
            .id
            .ok_or_else(|| FetchError::Unavailable("the response has no `id`".to_owned()))?;
        let subject = found.subject.as_ref().unwrap_or(subject);
        let mut schema = self.named(SchemaName::Id(id), subject).await?;
        // Either response may be the only one with the rules.
        schema.encryption_rule = encryption::rule_of(&found).or(schema.encryption_rule);
        usable(schema)
    }

    /// Fetches each reference once, dependencies first, and parses the schema.
    async fn parse_with_references(
        &self,
        id: Option<u32>,
        raw: RawRegisteredSchema,
        subject: &str,
    ) -> Result<CompiledSchema, FetchError> {
        let kind = raw.schema_type.clone().unwrap_or_else(|| "AVRO".to_owned());
        let (text, references) = parts(raw, subject)?;
        let unusable = |why| CompiledSchema::new(id, 0, SchemaKind::Unusable(why));
        let mut size = text.len();
        let mut seen = BTreeSet::new();
        let mut referred = Vec::new();
        let mut open = vec![(None, references.into_iter())];
        while let Some((_, references)) = open.last_mut() {
            let Some(RegisteredReference {
                name,
                subject,
                version,
                ..
            }) = references.next()
            else {
                referred.extend(open.pop().and_then(|(done, _)| done));
                continue;
            };
            if !seen.insert((name.clone(), subject.clone(), version)) {
                continue;
            }
            if seen.len() > MOST_REFERENCES || size > LARGEST {
                let why = format!(
                    "it exceeds the limit of {MOST_REFERENCES} references or {} MiB",
                    LARGEST >> 20
                );
                return Ok(unusable(why));
            }
            let escaped = escaped(&subject);
            let call = match version {
                LATEST => SrCall::GetLatest(&escaped),
                version => SrCall::GetBySubjectAndVersion(&escaped, version),
            };
            let (text, references) = parts(self.call(call, Some("deleted=true")).await?, &subject)?;
            size = size.saturating_add(text.len());
            open.push((
                Some(ReferencedSchema { name, text }),
                references.into_iter(),
            ));
        }
        // Otherwise a schema that makes a parser panic would leave the lookup pending forever.
        let parsed =
            std::panic::catch_unwind(|| CompiledSchema::parse(id, &kind, &text, &referred));
        Ok(parsed.unwrap_or_else(|_| unusable("the schema parser failed".to_owned())))
    }

    /// Tries each URL in turn until one succeeds.
    async fn call(
        &self,
        call: SrCall<'_>,
        parameter: Option<&str>,
    ) -> Result<RawRegisteredSchema, FetchError> {
        let mut away = Vec::new();
        let mut not_found = String::new();
        let endpoints = self.endpoints.iter().enumerate().cycle();
        for (place, endpoint) in endpoints
            .skip(self.first.load(Ordering::Relaxed))
            .take(self.endpoints.len())
        {
            let result = endpoint.call(call, parameter).await;
            match result.map_err(|login| FetchError::Unavailable(login.to_string()))? {
                Ok(raw) => {
                    self.first.store(place, Ordering::Relaxed);
                    return Ok(raw);
                }
                Err(FetchError::Unavailable(message)) => away.push(message),
                Err(FetchError::NotFound(message)) => not_found = message,
            }
        }
        Err(if away.is_empty() {
            FetchError::NotFound(not_found)
        } else {
            FetchError::Unavailable(away.join("; "))
        })
    }
}

/// The text and the references of a schema. A reference without a context is in the context of the schema's subject.
fn parts(
    raw: RawRegisteredSchema,
    requested_subject: &str,
) -> Result<(String, Vec<RegisteredReference>), FetchError> {
    let text = raw
        .schema
        .ok_or_else(|| FetchError::Unavailable("the response has no `schema`".to_owned()))?;
    let mut references = raw.references.unwrap_or_default();
    if let Some(name) = raw
        .subject
        .as_deref()
        .and_then(context)
        .or_else(|| context(requested_subject))
    {
        for reference in references
            .iter_mut()
            .filter(|reference| context(&reference.subject).is_none())
        {
            reference.subject = format!(":.{name}:{}", reference.subject);
        }
    }
    Ok((text, references))
}

/// The context of a qualified subject, which has the form `:.context:subject`.
fn context(subject: &str) -> Option<&str> {
    subject
        .strip_prefix(":.")?
        .split_once(':')
        .map(|(context, _)| context)
}

/// An unusable output schema is not the fault of any record, so records wait instead of failing.
fn usable(schema: CompiledSchema) -> Result<CompiledSchema, FetchError> {
    schema.flaw(Format::Avro).map_or(Ok(schema), |why| {
        Err(FetchError::Unavailable(format!(
            "the registered schema {why}"
        )))
    })
}

fn escaped(subject: &str) -> String {
    utf8_percent_encode(subject, ESCAPED).to_string()
}
