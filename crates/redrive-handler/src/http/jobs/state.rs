//! Reads the state of a job from a response, in the same way for its request and for its polls.

use crate::http::response_body::FullResponse;
use crate::http::{EndpointHandler, code, error_message};
use redrive_core::failure::outcome::Failure;
use redrive_core::record::pointer::Pointer;
use redrive_core::worker::data_warning::Name;
use redrive_topology::model::{Accepted, BodyField, PollMeaning};

/// A state of up to this length holds no private data.
const MAX_CODE_BYTES: usize = 3;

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
    /// Only a redirect that they list is followed again.
    pub(super) fn after_redirect(spec: &Accepted, response: &FullResponse) -> Self {
        let status = response.status.as_u16();
        let listed = spec.meaning(status, |_| BodyField::Unknown);
        Self {
            meaning: if listed == PollMeaning::SeeOther {
                listed
            } else {
                PollMeaning::of_status(status)
            },
            fields: Ok(Vec::new()),
        }
    }

    /// The status and the state, as in "200 OK with the state `paused`".
    pub(super) fn describe(&self, response: &FullResponse) -> String {
        let status = response.status;
        let state = match (&self.fields, self.quoted()) {
            (Err(why), _) => format!(" with a body {why}"),
            (Ok(_), Some(state)) => state,
            (Ok(fields), None) => match fields.first() {
                Some((place, _)) if status.is_success() => format!(" without a state at `{place}`"),
                Some(_) | None => String::new(),
            },
        };
        format!("{status}{state}")
    }

    /// Like [`Self::describe`], for a warning. Warnings are not masked, so a state is quoted only if it
    /// is a word or a short code.
    pub(super) fn describe_publicly(&self, response: &FullResponse) -> String {
        let is_word = |code: &str| {
            code.len() <= MAX_CODE_BYTES
                || code
                    .chars()
                    .all(|character| character.is_ascii_alphabetic() || "_-".contains(character))
        };
        match self.code() {
            Some(code) if !is_word(code) => {
                format!(
                    "{} with a state that `redrive pending ls` shows",
                    response.status
                )
            }
            Some(_) | None => self.describe(response),
        }
    }

    pub(super) fn failure(&self, http: &EndpointHandler, response: &FullResponse) -> Failure {
        let mut failure = http.reader.failure(response);
        http.jobs.spec.name_failure(&mut failure);
        // The detail of any other status has the message already.
        if response.status.is_success()
            && let Some(message) = error_message::of(response, &http.reader.secrets)
        {
            failure.detail = format!("{}: {message}", failure.detail);
        }
        let state = self.quoted().unwrap_or_default();
        failure.detail = format!("the job failed{state}: {}", failure.detail);
        failure
    }

    fn quoted(&self) -> Option<String> {
        Some(format!(" with the state `{}`", Name(self.code()?)))
    }

    fn code(&self) -> Option<&str> {
        let mut fields = self.fields.iter().flatten();
        fields.find_map(|(_, field)| match field {
            BodyField::Code(code) => Some(code.as_str()),
            BodyField::Unknown | BodyField::Absent | BodyField::Structure => None,
        })
    }
}
