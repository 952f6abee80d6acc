//! A service that accepts jobs, and counts how many are open.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use tokio::net::TcpListener;

use crate::fixture::runtime;

/// A job is open from the first POST with its operation id until a poll has got its result.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// Distinct operation ids.
    pub(super) posted: usize,
    /// The jobs that have a result. They are the oldest.
    pub(super) ended: usize,
    /// The jobs whose result a poll has got.
    collected: usize,
    pub(super) most_open: usize,
    /// The jobs that were polled since [`Service::forget_polls`].
    pub(super) polled: usize,
    /// A poll shows that redrive has stored the job, so it must not post it again.
    pub(super) posts_after_a_poll: usize,
}

#[derive(Debug, Default)]
struct Job {
    /// The first word of the record's value.
    result: Vec<u8>,
    /// The value of [`Jobs::round`] at the last poll.
    polled_in: Option<usize>,
    is_collected: bool,
}

#[derive(Debug, Default)]
struct Jobs {
    by_operation_id: HashMap<Vec<u8>, usize>,
    all: Vec<Job>,
    round: usize,
    counts: Counts,
}

type Shared = Arc<Mutex<Jobs>>;

#[derive(Debug)]
pub(super) struct Service {
    pub(super) url: String,
    jobs: Shared,
}

impl Service {
    pub(super) fn start() -> Self {
        let listener = runtime().block_on(TcpListener::bind("127.0.0.1:0"));
        let listener = listener.unwrap();
        let jobs = Shared::default();
        let url = format!("http://{}/jobs", listener.local_addr().unwrap());
        let router = Router::new()
            .route("/jobs", post(accept))
            .route("/jobs/{index}", get(poll))
            .with_state(Arc::clone(&jobs));
        runtime().spawn(async move { axum::serve(listener, router).await });
        Self { url, jobs }
    }

    pub(super) fn counts(&self) -> Counts {
        self.jobs().counts
    }

    /// Gives the oldest `count` jobs their results, also those that are not posted yet.
    pub(super) fn end_first(&self, count: usize) {
        self.jobs().counts.ended = count;
    }

    pub(super) fn forget_polls(&self) {
        let mut jobs = self.jobs();
        jobs.round += 1;
        jobs.counts.polled = 0;
    }

    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        self.jobs.lock().unwrap()
    }
}

async fn accept(State(jobs): State<Shared>, headers: HeaderMap, value: Bytes) -> Response {
    let jobs = &mut *jobs.lock().unwrap();
    let id = headers["idempotency-key"].as_bytes();
    let counts = &mut jobs.counts;
    let index = *jobs.by_operation_id.entry(id.to_vec()).or_insert_with(|| {
        jobs.all.push(Job {
            result: value.split(|byte| *byte == b' ').next().unwrap().to_vec(),
            ..Job::default()
        });
        jobs.all.len() - 1
    });
    counts.posted = jobs.all.len();
    counts.most_open = counts.most_open.max(counts.posted - counts.collected);
    counts.posts_after_a_poll += usize::from(jobs.all[index].polled_in.is_some());
    let location = [(header::LOCATION, format!("/jobs/{index}"))];
    (StatusCode::ACCEPTED, location).into_response()
}

async fn poll(State(jobs): State<Shared>, Path(index): Path<usize>) -> Response {
    let jobs = &mut *jobs.lock().unwrap();
    let job = &mut jobs.all[index];
    let counts = &mut jobs.counts;
    counts.polled += usize::from(job.polled_in.replace(jobs.round) != Some(jobs.round));
    if index >= counts.ended {
        return StatusCode::ACCEPTED.into_response();
    }
    counts.collected += usize::from(!job.is_collected);
    job.is_collected = true;
    job.result.clone().into_response()
}
