//! Retries one schema lookup until it succeeds or is no longer needed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::client::FetchError;
use super::{LookupKey, LookupState, RegistryInner, SchemaLookup, encryption, locked};
use crate::schema::CompiledSchema;
use redrive_topology::model::OutputSchema;

/// The initial backoff, doubled after each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The maximum backoff, and so the longest time that an "unknown" result is cached.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The number of retries for an unknown schema that is no longer requested. They spare its next
/// record the full wait.
const UNREQUESTED_RETRIES: u32 = 30;
/// The refresh interval for a subject's latest schema.
const LATEST_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn run_lookup(shared: Arc<RegistryInner>, question: Arc<SchemaLookup>) {
    let is_output = matches!(question.wanted, LookupKey::Output(..));
    let mut backoff = FIRST_PAUSE;
    let mut unwanted = 0;
    let mut is_known = false;
    // Counts only the time between consecutive "not found" responses, so that outages are excluded.
    let mut missing_for = Duration::ZERO;
    let mut last_pause = Duration::ZERO;
    loop {
        let is_first = backoff == FIRST_PAUSE;
        let mut permit = if is_first {
            &shared.first_tries
        } else {
            &shared.further_tries
        }
        .acquire()
        .await
        .ok();
        let mut pause = backoff;
        let state = match shared.client.fetch(&question.wanted).await {
            Ok(CompiledSchema {
                encryption_rule: Some(rule),
                ..
            }) if is_output => {
                let refusal = LookupState::Unavailable(encryption::refusal(&rule));
                // Unlike an outage, a new rule must stop the use of the last known schema.
                if std::mem::take(&mut is_known) {
                    publish(&shared, &question, refusal.clone());
                    wake_watchers(&shared);
                }
                refusal
            }
            Ok(schema) => LookupState::Known(Arc::new(schema)),
            Err(FetchError::Unavailable(message)) => LookupState::Unavailable(message),
            Err(FetchError::NotFound(message)) => {
                missing_for = missing_for.saturating_add(last_pause);
                match shared.unknown_after.saturating_sub(missing_for) {
                    _ if is_output => LookupState::Missing(message),
                    Duration::ZERO => LookupState::Unknown,
                    left => {
                        pause = pause.min(left);
                        LookupState::Missing(message)
                    }
                }
            }
        };
        let is_away = matches!(state, LookupState::Unavailable(_));
        last_pause = if is_away { Duration::ZERO } else { pause };
        // Keep the permit during the backoff, so that load on a failing registry does not grow with
        // the number of schemas.
        drop(permit.take_if(|_| is_first || !is_away));
        let lingers = if matches!(state, LookupState::Unknown) {
            UNREQUESTED_RETRIES
        } else {
            0
        };
        match (&state, &question.wanted) {
            (LookupState::Known(_), LookupKey::Output(OutputSchema::Latest { .. }, _)) => {
                pause = LATEST_REFRESH_INTERVAL;
                is_known = true;
                publish(&shared, &question, state);
            }
            (LookupState::Known(schema), wanted) => {
                let mut book = locked(&shared.book);
                if let LookupKey::Named(name, subject) = wanted {
                    book.known
                        .keep((*name, Arc::clone(subject)), Arc::clone(schema));
                }
                book.open.remove(wanted);
                drop(book);
                return publish(&shared, &question, state);
            }
            // Keep using the last known schema.
            _ if is_known => {}
            _ => publish(&shared, &question, state),
        }
        sleep(pause).await;
        drop(permit);
        backoff = (backoff * 2).min(LONGEST_PAUSE);
        // Tickets are issued under this lock. The table and this task each hold one reference.
        let mut book = locked(&shared.book);
        let is_wanted =
            question.was_asked.swap(false, Ordering::Relaxed) || Arc::strong_count(&question) > 2;
        unwanted = if is_wanted { 0 } else { unwanted + 1 };
        if unwanted > lingers {
            book.open.remove(&question.wanted);
            return;
        }
    }
}

/// Publishes the state, and wakes the watchers if records can continue, or can be deferred now that
/// the first attempt has failed.
fn publish(shared: &RegistryInner, question: &SchemaLookup, state: LookupState) {
    let is_answer = matches!(state, LookupState::Known(_) | LookupState::Unknown);
    let before = std::mem::replace(&mut *locked(&question.state), state);
    question.changed.notify_all();
    if is_answer || matches!(before, LookupState::Asked) {
        wake_watchers(shared);
    }
}

fn wake_watchers(shared: &RegistryInner) {
    locked(&shared.watchers).iter().for_each(|wake| wake());
}
