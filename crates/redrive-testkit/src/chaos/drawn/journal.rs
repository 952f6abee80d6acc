//! The handler's own log of what it has answered for each record.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use axum::http::StatusCode;

use super::{Drawn, workload};
use crate::handler::{Behaviour, HttpHandler};

/// The answers that the handler has given for one record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Answers {
    pub(super) successes: usize,
    /// Permanent failures.
    pub(super) rejections: usize,
    /// Other failures, and lost responses.
    pub(super) failures: usize,
}

/// By the number of the record.
#[derive(Clone, Debug, Default)]
pub(in crate::chaos) struct Journal(Arc<Mutex<BTreeMap<usize, Answers>>>);

impl Journal {
    /// Starts the handler that writes this journal.
    pub(in crate::chaos) async fn handler(
        &self,
        drawn: &Drawn,
        records: usize,
    ) -> Result<HttpHandler> {
        let journal = self.clone();
        let mut script = workload::script(drawn, records);
        HttpHandler::scripted(move |value| {
            let Some(number) = number_in(value) else {
                return Behaviour::Refuse(StatusCode::BAD_REQUEST);
            };
            let behaviour = script(number);
            let mut all = journal.0.lock().unwrap_or_else(PoisonError::into_inner);
            let answers = all.entry(number).or_default();
            match behaviour {
                Behaviour::Succeed | Behaviour::Accept => answers.successes += 1,
                Behaviour::Refuse(StatusCode::UNPROCESSABLE_ENTITY) => answers.rejections += 1,
                Behaviour::Refuse(_)
                | Behaviour::Fail
                | Behaviour::LoseResponse
                | Behaviour::Hang => answers.failures += 1,
            }
            behaviour
        })
        .await
    }

    pub(super) fn read(&self) -> BTreeMap<usize, Answers> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.clone()
    }
}

/// A record's value starts with its number.
pub(super) fn number_in(value: &[u8]) -> Option<usize> {
    str::from_utf8(value).ok()?.split(' ').next()?.parse().ok()
}
