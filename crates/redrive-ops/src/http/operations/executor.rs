//! Runs operations on blocking threads with pooled clients, and audits refusals.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::audit::{Actor, AuditAction, AuditLog};
use crate::client::{Clocks, PipelineClient};
use crate::error::DlqError;
use crate::http::operations::api::Context;
use crate::http::operations::replays::Replays;
use crate::http::operations::response::{ApiError, ApiResponse, ErrorCode};
use crate::http::operations::routes::{Call, Queue, Route};
use crate::http::operations::tokens::User;
use crate::http::run_blocking;
use crate::lag::Feed;
use crate::lock::locked;
use redrive_core::time::Monotonic;
use redrive_kafka::reader::scan::Scan;
use redrive_topology::model::{Pipeline, Topology};

/// The maximum number of concurrent operations. Each may hold tens of megabytes in addition to the
/// workers' memory.
const MAX_CONCURRENT: usize = 4;
const MAX_SCANS: usize = 2;
const MAX_URGENT: usize = 2;
/// One thread per operation, one to audit unauthenticated requests, and one for the lag report.
pub(super) const THREADS: usize = MAX_CONCURRENT + MAX_SCANS + MAX_URGENT + 2;

/// How long a scan waits for another one to end.
const SCAN_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// With the wait, a scan ends before the default read timeout of most proxies, which is 60 s.
#[cfg(not(feature = "test-util"))]
const SCAN_TIME_LIMIT: Duration = Duration::from_secs(50);
/// Tests run unoptimised code on busy machines, and must not depend on its speed.
#[cfg(feature = "test-util")]
const SCAN_TIME_LIMIT: Duration = Duration::from_secs(600);

/// The maximum number of unauthenticated requests audited per minute, so that they cannot flood the
/// audit topic.
const MAX_UNAUTHENTICATED: u32 = 30;
const MINUTE: Duration = Duration::from_secs(60);
const UNAUTHENTICATED: &str = "(unknown)";

/// Runs the operations of all pipelines.
pub(super) struct Executor {
    topology: Topology,
    clocks: Clocks,
    pools: Vec<Arc<ClientPool>>,
    permits: Arc<Semaphore>,
    scan_permits: Arc<Semaphore>,
    urgent_permits: Arc<Semaphore>,
    /// Unauthenticated requests queue separately, so they cannot delay others.
    unauthenticated_permit: Arc<Semaphore>,
    /// The start of the current minute, and its number of unauthenticated requests.
    unauthenticated: Mutex<(Monotonic, u32)>,
    pub(super) replays: Replays,
    pub(super) lag: Feed,
}

/// The idle clients of one pipeline.
#[derive(Debug)]
pub(super) struct ClientPool {
    pipeline: Pipeline,
    idle: Mutex<Vec<PipelineClient>>,
}

/// The operation that a method and a path select.
pub(super) struct Target {
    pub(super) route: Arc<Route>,
    pub(super) pool: Arc<ClientPool>,
    /// The `{id}` of the path.
    pub(super) id: Option<String>,
}

impl Target {
    /// The name in audit records.
    fn action(&self) -> String {
        let id = self.id.as_deref().unwrap_or_default();
        self.route.action.replace("{id}", id)
    }
}

impl Executor {
    pub(super) fn new(topology: &Topology, lag: Feed, clocks: Clocks) -> Self {
        let pool = |pipeline: &Pipeline| {
            Arc::new(ClientPool {
                pipeline: pipeline.clone(),
                idle: Mutex::default(),
            })
        };
        Self {
            topology: topology.clone(),
            clocks,
            pools: topology.pipelines.iter().map(pool).collect(),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            unauthenticated_permit: Arc::new(Semaphore::new(1)),
            unauthenticated: Mutex::default(),
            scan_permits: Arc::new(Semaphore::new(MAX_SCANS)),
            urgent_permits: Arc::new(Semaphore::new(MAX_URGENT)),
            replays: Replays::default(),
            lag,
        }
    }

    /// The pipeline names, in topology order.
    pub(super) fn pipelines(&self) -> Vec<&str> {
        self.pools
            .iter()
            .map(|pool| pool.pipeline.name.as_str())
            .collect()
    }

    pub(super) fn pool(&self, pipeline: &str) -> Result<Arc<ClientPool>, ApiError> {
        self.pools
            .iter()
            .find(|pool| pool.pipeline.name == pipeline)
            .cloned()
            .ok_or_else(|| ApiError::no_pipeline(pipeline, &self.pipelines()))
    }

    /// A started operation runs to completion even if the caller disconnects, unless `scan` is
    /// cancelled.
    pub(super) async fn execute(
        self: Arc<Self>,
        target: Target,
        user: User,
        call: Call,
        scan: Scan,
    ) -> Result<ApiResponse, ApiError> {
        let (permit, scan) = match target.route.queue {
            Queue::Scan => {
                let permit = tokio::time::timeout(SCAN_QUEUE_TIMEOUT, acquire(&self.scan_permits));
                let permit = permit.await.map_err(|_| {
                let words = format!(
                    "this process already runs {MAX_SCANS} scans\nhint: try again when one has ended, or use the command line"
                );
                ApiError::new(ErrorCode::TooManyScans, words)
            })?;
                (permit, scan.limited_to(SCAN_TIME_LIMIT))
            }
            Queue::Urgent => (acquire(&self.urgent_permits).await, scan),
            Queue::Other => (acquire(&self.permits).await, scan),
        };
        self.with_client(permit, Arc::clone(&target.pool), move |executor, client| {
            let actor = Actor {
                by: user.name,
                ticket: call.ticket.clone(),
            };
            let context = Context {
                executor,
                client,
                scan: &scan,
                role: user.role,
                action: AuditAction {
                    actor: &actor,
                    what: target.action(),
                    filter: call.filter.words(&client.redactor()),
                },
                id: target.id.as_deref(),
            };
            context.allow(&target.route.permission_for(&call, context.mask()))?;
            client.clear_warnings();
            client.set_scan(scan.clone());
            let done = (call.run)(&context);
            let warnings = client.warnings();
            done.map(|answer| answer.with(&warnings))
                .map_err(|problem| problem.with(&warnings))
        })
        .await
    }

    /// Audits a request that failed authentication, and returns the error.
    pub(super) async fn reject_unauthenticated(
        self: &Arc<Self>,
        target: Target,
        ApiError { code, words }: ApiError,
    ) -> ApiError {
        let unaudited = |why: &str| {
            ApiError::new(
                code,
                format!("{words}\nthis refusal was not audited: {why}"),
            )
        };
        if !self.may_audit_unauthenticated() {
            return unaudited("too many unauthenticated requests");
        }
        let what = target.action();
        let why = words.clone();
        let permit = acquire(&self.unauthenticated_permit).await;
        let noted = self.with_client(permit, target.pool, move |_, client| {
            let actor = Actor {
                by: UNAUTHENTICATED.to_owned(),
                ticket: None,
            };
            let action = AuditAction::without_filter(&actor, what);
            Ok(AuditLog::new(client).refuse(&action, &why).to_string())
        });
        // Do not reveal broker errors to an unauthenticated caller.
        if noted.await.is_ok_and(|message| message == words) {
            ApiError::new(code, words)
        } else {
            unaudited("the audit topic cannot be written")
        }
    }

    /// Interrupts the running replays.
    pub(super) fn close(&self) {
        self.replays.interrupt();
    }

    async fn with_client<T: Send + 'static>(
        self: &Arc<Self>,
        permit: Option<OwnedSemaphorePermit>,
        pool: Arc<ClientPool>,
        work: impl FnOnce(&Self, &PipelineClient) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let executor = Arc::clone(self);
        run_blocking(move || {
            let kept = locked(&pool.idle).pop();
            let client = kept.map_or_else(|| executor.open(&pool.pipeline), Ok)?;
            let done = work(&executor, &client);
            // Discard a client after a server error, since it may be broken.
            if !done
                .as_ref()
                .is_err_and(|problem| problem.code.status().is_server_error())
            {
                locked(&pool.idle).push(client);
            }
            drop(permit);
            done
        })
        .await
    }

    pub(super) fn open(&self, pipeline: &Pipeline) -> Result<PipelineClient, DlqError> {
        PipelineClient::open(&self.topology, pipeline, Arc::clone(&self.clocks))
    }

    fn may_audit_unauthenticated(&self) -> bool {
        let now = (self.clocks)().mono;
        let mut counted = locked(&self.unauthenticated);
        let (since, count) = if now.since(counted.0) < MINUTE {
            *counted
        } else {
            (now, 0)
        };
        *counted = (since, count.saturating_add(1));
        count < MAX_UNAUTHENTICATED
    }
}

/// The semaphores are never closed, so there is always a permit.
async fn acquire(permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    Arc::clone(permits).acquire_owned().await.ok()
}
