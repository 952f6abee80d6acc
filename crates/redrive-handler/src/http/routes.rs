//! Chooses the method and the URL of a record's request.

use std::borrow::Cow;
use std::sync::Arc;

use hyper::{Method, StatusCode, Uri};
use url::{Origin, Url};

use crate::http::client::EndpointClient;
use crate::http::url_template::UrlTemplate;
use crate::{BuildHandlerError, Delivery};
use redrive_core::failure::outcome::{Failure, Outcome, UNROUTABLE};
use redrive_core::record::decoded::route_key;
use redrive_core::record::filter::{RecordView, TopicRecord, ValueView};
use redrive_topology::model::{Placeholder, Route};

#[derive(Debug)]
pub(super) struct Routes(Vec<Endpoint>);

/// A route, ready for calls.
#[derive(Debug)]
pub(super) struct Endpoint {
    spec: Route,
    pub(super) method: Method,
    template: UrlTemplate,
    /// Shared by the routes to one server.
    pub(super) client: Arc<EndpointClient>,
}

impl Routes {
    /// `default` is the client for the handler's own URL. `connect` makes one for another server.
    pub(super) fn new(
        specs: &[Route],
        default: (&Url, &Arc<EndpointClient>),
        connect: impl Fn(&Url) -> Result<EndpointClient, BuildHandlerError>,
    ) -> Result<Self, BuildHandlerError> {
        let mut clients: Vec<(Origin, _)> = vec![(default.0.origin(), Arc::clone(default.1))];
        let endpoint = |spec: &Route| {
            let invalid = |why: &str, hint| BuildHandlerError::Url {
                url: spec.url.to_string(),
                why: why.to_owned(),
                hint,
            };
            let template = UrlTemplate::new(&spec.literals)?.ok_or_else(|| {
                invalid("a placeholder has no effect", "remove the `..` after it")
            })?;
            let origin = template.url().origin();
            let client = match clients.iter().find(|(known, _)| *known == origin) {
                Some((_, client)) => Arc::clone(client),
                None => Arc::new(connect(template.url())?),
            };
            clients.push((origin, Arc::clone(&client)));
            let method = spec.method.parse();
            Ok(Endpoint {
                method: method.map_err(|_| invalid("its method is invalid", "use POST"))?,
                spec: spec.clone(),
                template,
                client,
            })
        };
        specs
            .iter()
            .map(endpoint)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// The client of the routes to a server.
    pub(super) fn client_for(&self, server: &Origin) -> Option<&EndpointClient> {
        let mut endpoints = self.0.iter();
        let found = endpoints.find(|endpoint| endpoint.template.url().origin() == *server)?;
        Some(&found.client)
    }

    /// The first route that matches, with its index.
    pub(super) fn find(&self, record: &TopicRecord<'_>) -> Option<(usize, &Endpoint)> {
        let mut endpoints = self.0.iter().enumerate();
        endpoints.find(|(_, endpoint)| takes(&endpoint.spec, record))
    }
}

impl Endpoint {
    /// The error is the record's outcome. Its detail never quotes the record.
    pub(super) fn url(&self, delivery: &Delivery) -> Result<Uri, Outcome> {
        let envelope = &delivery.envelope;
        let view = view(delivery);
        let unroutable = |why: String| {
            let url = &self.spec.url;
            let detail = format!("cannot fill the URL of `{} {url}`: {why}", self.method);
            Outcome::Failed(Failure::new(UNROUTABLE, detail))
        };
        let value = |(index, placeholder): (usize, &Placeholder)| {
            let (name, value): (&dyn std::fmt::Display, _) = match placeholder {
                Placeholder::Part(part) => (part, view.read(part)),
                Placeholder::EventId => (
                    &"the event id",
                    Some(Cow::Owned(envelope.event_id().into())),
                ),
                Placeholder::OperationId => (
                    &"the operation id",
                    Some(Cow::Owned(envelope.operation_id().into())),
                ),
            };
            let value = value.ok_or_else(|| format!("{name} is missing, null or not text"))?;
            let encoded = self.template.encode(index, &value);
            encoded.ok_or_else(|| format!("{name} is empty, or has `.` or `..` as a path segment"))
        };
        let values = self.spec.placeholders.iter().enumerate().map(value);
        let values: Vec<_> = values.collect::<Result<_, _>>().map_err(unroutable)?;
        let url = self.template.fill(values);
        url.ok_or_else(|| unroutable("it would be too long, or lead to another path".to_owned()))
    }

    pub(super) fn counts_as_success(&self, status: StatusCode) -> bool {
        self.spec.success_statuses.contains(&status.as_u16())
    }
}

/// Whether the route's condition matches.
pub(super) fn takes(route: &Route, record: &TopicRecord<'_>) -> bool {
    let when = route.when.as_ref();
    when.is_none_or(|when| record.matches(when) == Some(true))
}

/// A topology can name a field only if the body is JSON.
pub(super) fn view(delivery: &Delivery) -> TopicRecord<'_> {
    let envelope = &delivery.envelope;
    let view = RecordView {
        key: route_key(envelope).map(|key| key.as_ref()),
        headers: &envelope.foreign,
        value: delivery
            .body()
            .map_or(ValueView::Tombstone, |body| ValueView::Json(body)),
    };
    let topic = envelope.origin.topic.as_str();
    TopicRecord { topic, view }
}
