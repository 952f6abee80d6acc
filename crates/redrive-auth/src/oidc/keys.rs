//! Caches the keys of an issuer, and decides when to fetch them again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jsonwebtoken::DecodingKey;

use super::issuer::{Issuer, SigningKey};
use redrive_core::time::Monotonic;

/// Anybody can send an unknown key id, so the issuer is asked no more often than this.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// How long a key that a reachable issuer has withdrawn is still accepted.
const MAX_AGE: Duration = Duration::from_secs(300);

pub(super) struct KeyCache {
    issuer: Issuer,
    cached: Mutex<Cached>,
    /// Held during a fetch, so that concurrent requests share it.
    fetching: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Cached {
    keys: Vec<SigningKey>,
    tried_at: Option<Monotonic>,
    has_failed: bool,
}

impl KeyCache {
    pub(super) fn new(issuer: Issuer) -> Self {
        Self {
            issuer,
            cached: Mutex::default(),
            fetching: tokio::sync::Mutex::default(),
        }
    }

    /// The keys with this id, or all keys for a token that names none.
    pub(super) async fn find(
        self: &Arc<Self>,
        id: Option<&str>,
        now: Monotonic,
    ) -> Result<Vec<DecodingKey>, &'static str> {
        let (is_due, waits) = {
            let cached = self.cached();
            let is_known = !cached.matching(id).is_empty();
            let is_fine = is_known && !cached.has_failed;
            let interval = if is_fine { MAX_AGE } else { MIN_INTERVAL };
            // During an outage, a cached key does not wait for each further timeout.
            (cached.is_older(interval, now), is_fine || !is_known)
        };
        if is_due {
            // As a task, it completes and counts for the rate limit even if the caller disconnects.
            let fetch = tokio::spawn(Arc::clone(self).refresh(now));
            if waits {
                fetch.await.ok();
            }
        }
        let cached = self.cached();
        let keys = cached.matching(id);
        match (keys.is_empty(), cached.has_failed) {
            (false, _) => Ok(keys),
            (true, false) => Err("the issuer does not publish its key"),
            (true, true) => Err("the issuer's keys cannot be fetched; the log has the cause"),
        }
    }

    async fn refresh(self: Arc<Self>, now: Monotonic) {
        let _turn = self.fetching.lock().await;
        if !self.cached().is_older(MIN_INTERVAL, now) {
            return;
        }
        let fetched = self.issuer.keys().await;
        let mut cached = self.cached();
        cached.tried_at = Some(now);
        cached.has_failed = fetched.is_err();
        match fetched {
            Ok(keys) => cached.keys = keys,
            Err(detail) => tracing::warn!(
                detail,
                "cannot fetch the keys of the OIDC issuer: only cached keys are accepted"
            ),
        }
    }

    fn cached(&self) -> MutexGuard<'_, Cached> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cached {
    fn matching(&self, id: Option<&str>) -> Vec<DecodingKey> {
        let keys = self.keys.iter();
        keys.filter(|key| id.is_none() || key.id.as_deref() == id)
            .map(|key| key.key.clone())
            .collect()
    }

    fn is_older(&self, age: Duration, now: Monotonic) -> bool {
        self.tried_at.is_none_or(|at| now.since(at) >= age)
    }
}
