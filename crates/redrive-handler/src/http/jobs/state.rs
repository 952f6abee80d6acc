//! Reads the state of a job from a response, in the same way for its request and for its polls.

use crate::http::response_body::FullResponse;
use crate::http::{EndpointHandler, code, error_message};
use redrive_core::failure::outcome::Failure;
use redrive_core::record::pointer::Pointer;
use redrive_core::worker::data_warning::Name;
use redrive_topology::model::{Accepted, BodyField, PollMeaning};

pub(super) struct JobState<'a> {
    pub(super) meaning: PollMeaning,
    /// The fields that the rules look at. The error continues "a body".
    fields: Result<Vec<(&'a Pointer, BodyField)>, String>,
}

impl<'a> JobState<'a> {
    pub(super) fn read(spec: &'a Accepted, response: &FullResponse, max_size: usize) -> Self {
        let field = |place| Ok((place, code::field(response, place, max_size)?));
        let fields: Result<Vec<_>, String> = spec.pointers().into_iter().map(field).collect();
        let meaning = spec.meaning(response.status.as_u16(), |place| {
            let found = fields.iter().flatten().find(|(at, _)| *at == place);
            found.map_or(BodyField::Unknown, |(_, field)| field.clone())
        });
        // The body may say that the job is running or has failed.
        let is_unsure = meaning == PollMeaning::Succeeded && fields.is_err();
        Self {
            meaning: if is_unsure {
                PollMeaning::Unlisted
            } else {
                meaning
            },
            fields,
        }
    }

    /// The rules describe the job, and not the result that a redirect leads to.
    pub(super) const fn after_redirect(response: &FullResponse) -> Self {
        Self {
            meaning: PollMeaning::of_status(response.status.as_u16()),
            fields: Ok(Vec::new()),
        }
    }

    /// The status and the state, as in "200 OK with the state `paused`".
    pub(super) fn describe(&self, response: &FullResponse) -> String {
        let status = response.status;
        let state = match (&self.fields, self.quoted()) {
            (Err(why), _) => format!(" with a body {why}"),
            (Ok(_), Some(state)) => state,
            (Ok(fields), None) => match fields.first().filter(|_| status.is_success()) {
                Some((place, _)) => format!(" without a state at `{place}`"),
                None => String::new(),
            },
        };
        format!("{status}{state}")
    }

    pub(super) fn failure(&self, http: &EndpointHandler, response: &FullResponse) -> Failure {
        let mut failure = http.reader.failure(response);
        Accepted::name_failure(&mut failure);
        // The detail of any other status has the message already.
        if response.status.is_success()
            && let Some(message) = error_message::of(response)
        {
            failure.detail = format!("{}: {message}", failure.detail);
        }
        let state = self.quoted().unwrap_or_default();
        failure.detail = format!("the job failed{state}: {}", failure.detail);
        failure
    }

    fn quoted(&self) -> Option<String> {
        let mut fields = self.fields.iter().flatten();
        fields.find_map(|(_, field)| match field {
            BodyField::Code(code) => Some(format!(" with the state `{}`", Name(code))),
            BodyField::Unknown | BodyField::Absent | BodyField::Structure => None,
        })
    }
}
