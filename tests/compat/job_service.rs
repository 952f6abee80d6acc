//! An HTTP service whose jobs finish at their first poll. A job is named after the record's value.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

type Requests = Arc<Mutex<Vec<String>>>;

pub(crate) struct JobService {
    pub(crate) address: SocketAddr,
    requests: Requests,
    _runtime: Runtime,
}

impl JobService {
    pub(crate) fn start() -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Requests::default();
        let router = Router::new()
            .route("/jobs", post(open))
            .route("/jobs/{name}", get(poll))
            .with_state(Arc::clone(&requests));
        runtime.spawn(async move { axum::serve(listener, router).await });
        Self {
            address,
            requests,
            _runtime: runtime,
        }
    }

    /// The method and the job of each request, in order.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

async fn open(State(requests): State<Requests>, name: String) -> impl IntoResponse {
    requests.lock().unwrap().push(format!("POST {name}"));
    (StatusCode::ACCEPTED, [(LOCATION, format!("/jobs/{name}"))])
}

async fn poll(State(requests): State<Requests>, Path(name): Path<String>) -> String {
    requests.lock().unwrap().push(format!("GET {name}"));
    name
}
