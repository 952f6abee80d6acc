//! Events for readiness, the admin listener, clock skew and heartbeats.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tracing::{error, info, warn};

use crate::Telemetry;
use crate::metrics::Metrics;
use crate::notice::{Notice, OF_PROCESS, OPEN_FILES, Subject, raise};

/// A readiness probe ran.
pub fn readiness_probed(metrics: &Metrics, ready: bool) {
    let gauge = &metrics.families().ready;
    gauge.with_label_values::<&str>(&[]).set(i64::from(ready));
}

/// A topic is usable, but some records may not be.
pub fn topic_warning(topic: &str, detail: &str) {
    warn!(topic, detail, "a topic's configuration needs attention");
}

/// The admin listener is bound. Operator actions are recorded in the audit topic, not in the log.
pub fn admin_listening(address: SocketAddr) {
    info!(%address, "admin API listening");
}

/// The admin listener is disabled: no address is configured, and the default one is unavailable.
pub fn admin_disabled(address: SocketAddr, detail: &io::Error) {
    info!(
        %address,
        %detail,
        hint = "set `http.admin-listen`",
        "admin API disabled: cannot bind the default address"
    );
}

/// The socket that hands out the generated token cannot be bound. The admin port stays locked.
pub fn sign_in_unavailable(detail: &io::Error) {
    warn!(
        %detail,
        hint = "allow Unix sockets for this process, or set `http.tokens-file`",
        "`redrive sign-in` cannot get the token of the admin port"
    );
}

/// A replay started through the admin API stopped before it finished.
pub fn replay_interrupted(pipeline: &str, replay: &str, detail: &str) {
    warn!(
        pipeline,
        replay,
        detail,
        hint = "resume it in the web UI, or with `redrive dlq replay --replay-id`",
        "a replay is interrupted"
    );
}

/// The tokens file of the admin API has changed.
pub fn tokens_reloaded() {
    info!("tokens file reloaded");
}

/// The changed tokens file is invalid.
pub fn tokens_kept(detail: &str) {
    error!(
        detail,
        "cannot reload the tokens file: the previous tokens stay valid"
    );
}

/// The process cannot open another file.
pub fn open_files_exhausted(limit: Option<u64>, hint: &str) {
    raise!(OF_PROCESS, open_files(hint); limit,);
}

/// Like [`open_files_exhausted`], which was logged recently.
pub fn open_files_still_exhausted(hint: &str) {
    OF_PROCESS.keep(open_files(hint));
}

fn open_files(hint: &str) -> Notice {
    Notice::new(Subject::Work, OPEN_FILES, "open file limit reached")
        .continued("; new connections to brokers and handlers fail")
        .hint(hint)
        .lingering()
}

/// The local clock is this many milliseconds ahead of the broker's timestamps.
pub fn clock_skew(t: &Telemetry, millis: i64) {
    let seconds = Duration::from_millis(millis.unsigned_abs()).as_secs_f64();
    let gauge = t.metrics.families().skew.with_label_values::<&str>(&[]);
    gauge.set(if millis < 0 { -seconds } else { seconds });
}

/// A worker's heartbeats cannot be published.
pub fn heartbeats_failing(t: &Telemetry, detail: &str) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        detail,
        hint = "redrive topics plan",
        "cannot publish heartbeats to the `bulletins` topic: records are not affected, but \
         other processes cannot see this worker"
    );
}

/// A worker's heartbeats are being published again.
pub fn heartbeats_resumed(t: &Telemetry) {
    info!(
        pipeline = t.pipeline,
        worker = t.worker,
        "heartbeats are published again"
    );
}
