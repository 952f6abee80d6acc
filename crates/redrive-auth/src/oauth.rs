//! Gets access tokens with the OAuth 2.0 client credentials grant (RFC 6749, section 4.4), and
//! shares them in the process.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use reqwest::StatusCode;
use reqwest::header::HeaderValue;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use self::cache::TokenCache;
use self::destination::Renewal;
use self::endpoint::TokenEndpoint;
use redrive_topology::model::ClientLogin;

pub use destination::Rejection;

mod cache;
mod destination;
mod endpoint;
mod response;

const DEFERRED: &str = "the access token was rejected; waiting for another call to succeed with it, or for its renewal";

/// A login and its CA file.
type Settings = (ClientLogin, Option<PathBuf>);

/// Token servers limit the tokens per client, so all workers and pipelines share them.
static CLIENTS: Mutex<Vec<(Settings, Weak<Shared>)>> = Mutex::new(Vec::new());

/// The access token of one client. All instances with the same settings share it.
#[derive(Clone, Debug)]
pub struct AccessTokens {
    /// Not shared, because its connections belong to the caller's runtime.
    endpoint: Arc<TokenEndpoint>,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    cache: Mutex<TokenCache>,
    /// Locked during a token request, so that concurrent calls share it.
    request: Arc<tokio::sync::Mutex<()>>,
    /// Wakes rejected calls after a success or a new token.
    changed: Notify,
}

/// Identifies a call across its repeats.
#[derive(Clone, Copy, Debug)]
pub struct CallId {
    destination: u64,
    record: u64,
}

impl CallId {
    /// `destination` names the service that checks the token, and `record` the call's subject.
    pub fn new(destination: impl Hash, record: impl Hash) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        Self {
            destination: hasher.hash_one(destination),
            record: hasher.hash_one(record),
        }
    }
}

impl AccessTokens {
    /// Returns `None` if the login has no OAuth 2.0. Sends no request.
    pub fn new(login: &ClientLogin, ca_file: Option<&Path>) -> Result<Option<Self>, String> {
        let Some(spec) = &login.oauth2 else {
            return Ok(None);
        };
        Ok(Some(Self {
            endpoint: Arc::new(TokenEndpoint::new(spec, login, ca_file)?),
            shared: shared((login.clone(), ca_file.map(Path::to_owned))),
        }))
    }

    /// Returns the `Authorization` header. Waits for the token server only if no token is valid.
    pub async fn current(&self) -> Result<HeaderValue, String> {
        if let Some(header) = self.valid() {
            self.refresh_if_due();
            return Ok(header);
        }
        let _request = self.shared.request.lock().await;
        match self.valid() {
            Some(header) => Ok(header),
            None => self.fetch().await,
        }
    }

    /// Must be called with every response to a request that carried a token.
    pub fn record_response(
        &self,
        call: CallId,
        header: &HeaderValue,
        sent_at: Instant,
        status: StatusCode,
    ) {
        if status.is_success() {
            self.cache()
                .on_accepted(call, header, sent_at, Instant::now());
            self.shared.changed.notify_waiters();
        }
    }

    /// Returns the token to repeat a rejected request with, or `None` if the rejection stands.
    /// After an error, the call has no result and must be repeated later.
    pub async fn renew(
        &self,
        call: CallId,
        rejected: &HeaderValue,
        rejection: Rejection,
    ) -> Result<Option<HeaderValue>, String> {
        let mut request = None;
        loop {
            let changed = self.shared.changed.notified();
            let renewal = self
                .cache()
                .renewal(call, rejected, rejection, Instant::now());
            match renewal {
                Renewal::Keep => return Ok(None),
                Renewal::Use(newer) => return Ok(Some(newer)),
                Renewal::Defer => return Err(DEFERRED.to_owned()),
                Renewal::Request if request.is_some() => return self.fetch().await.map(Some),
                Renewal::Request => request = Some(self.shared.request.lock().await),
                Renewal::Wait(until) => {
                    request = None;
                    let _ = timeout_at(until, changed).await;
                }
            }
        }
    }

    fn refresh_if_due(&self) {
        let cache = self.cache();
        if !cache.is_refresh_due(Instant::now()) {
            return;
        }
        let Ok(request) = Arc::clone(&self.shared.request).try_lock_owned() else {
            return;
        };
        let tokens = self.clone();
        let was_failing = cache.is_failing();
        tokio::spawn(async move {
            if let Err(detail) = tokens.fetch().await
                && !was_failing
            {
                tracing::warn!(
                    detail,
                    "cannot refresh the access token; using it until it expires"
                );
            }
            drop(request);
        });
    }

    /// The caller holds the request lock.
    async fn fetch(&self) -> Result<HeaderValue, String> {
        let asked_at = Instant::now();
        self.cache().check_backoff(asked_at)?;
        match self.endpoint.request().await {
            Ok(grant) => {
                self.cache().on_granted(&grant, asked_at);
                self.shared.changed.notify_waiters();
                Ok(grant.header)
            }
            Err(error) => {
                self.cache().on_failed(&error, Instant::now());
                Err(error.detail)
            }
        }
    }

    fn valid(&self) -> Option<HeaderValue> {
        self.cache().valid(Instant::now()).cloned()
    }

    fn cache(&self) -> MutexGuard<'_, TokenCache> {
        let cache = self.shared.cache.lock();
        cache.unwrap_or_else(PoisonError::into_inner)
    }
}

fn shared(settings: Settings) -> Arc<Shared> {
    let mut clients = CLIENTS.lock().unwrap_or_else(PoisonError::into_inner);
    clients.retain(|(_, shared)| shared.strong_count() > 0);
    let known = clients.iter().find(|(known, _)| *known == settings);
    if let Some(shared) = known.and_then(|(_, shared)| shared.upgrade()) {
        return shared;
    }
    let shared = Arc::default();
    clients.push((settings, Arc::downgrade(&shared)));
    shared
}
