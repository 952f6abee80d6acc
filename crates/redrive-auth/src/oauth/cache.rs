//! Holds the access token, and decides when to request another one. It does no IO.

use std::collections::HashMap;
use std::time::Duration;

use reqwest::header::HeaderValue;
use tokio::time::Instant;

use super::CallId;
use super::destination::{Destination, Rejection, Renewal};
use super::endpoint::{Grant, TokenError};

/// The lifetime of a token that states none.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(3_600);
/// Keeps the expiry within the range of an `Instant`.
const MAX_LIFETIME: Duration = Duration::from_secs(365 * 86_400);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// Short, because records may be waiting for the token server to recover.
const MAX_FAILURE_BACKOFF: Duration = Duration::from_secs(8);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub(super) struct TokenCache {
    token: Option<AccessToken>,
    /// Present if the last token request failed.
    failure: Option<(Backoff, String)>,
    destinations: HashMap<u64, Destination>,
}

#[derive(Debug)]
struct AccessToken {
    header: HeaderValue,
    refresh_at: Instant,
    expires_at: Instant,
    has_stated_lifetime: bool,
}

#[derive(Clone, Copy, Debug)]
struct Backoff {
    since: Instant,
    delay: Duration,
}

impl TokenCache {
    pub(super) fn valid(&self, now: Instant) -> Option<&HeaderValue> {
        Some(&self.unexpired(now)?.header)
    }

    pub(super) fn is_refresh_due(&self, now: Instant) -> bool {
        self.unexpired(now)
            .is_some_and(|token| token.refresh_at <= now)
    }

    pub(super) const fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns the last error until the token server may be asked again.
    pub(super) fn check_backoff(&self, now: Instant) -> Result<(), String> {
        match &self.failure {
            Some((backoff, detail)) if now < backoff.end() => Err(detail.clone()),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn renewal(
        &mut self,
        call: CallId,
        rejected: &HeaderValue,
        rejection: Rejection,
        now: Instant,
    ) -> Renewal {
        // A token with a stated lifetime is replaced before it expires.
        let has_lifetime = self
            .token
            .as_ref()
            .is_some_and(|token| token.has_stated_lifetime);
        if rejection == Rejection::Forbidden && has_lifetime {
            return Renewal::Keep;
        }
        let Some(token) = self.unexpired(now) else {
            return Renewal::Request;
        };
        if token.header != *rejected {
            return Renewal::Use(token.header.clone());
        }
        self.destination(call).renewal(call.record, rejection, now)
    }

    pub(super) fn on_accepted(
        &mut self,
        call: CallId,
        header: &HeaderValue,
        sent_at: Instant,
        now: Instant,
    ) {
        if self.valid(now) == Some(header) {
            self.destination(call)
                .on_accepted(call.record, sent_at, now);
        }
    }

    pub(super) fn on_granted(&mut self, grant: &Grant, asked_at: Instant) {
        self.failure = None;
        for destination in self.destinations.values_mut() {
            destination.on_granted(asked_at);
        }
        let lifetime = grant.lifetime.unwrap_or(DEFAULT_LIFETIME).min(MAX_LIFETIME);
        self.token = Some(AccessToken {
            header: grant.header.clone(),
            refresh_at: asked_at + lifetime / 2,
            // It must still be valid when the call arrives.
            expires_at: asked_at + lifetime * 9 / 10,
            has_stated_lifetime: grant.lifetime.is_some(),
        });
    }

    /// Keeps an unexpired token, since it may still work.
    pub(super) fn on_failed(&mut self, error: &TokenError, now: Instant) {
        let previous = self.failure.take().map(|(backoff, _)| backoff);
        let mut backoff = Backoff::after(previous, now);
        let asked = error.retry_after.unwrap_or_default();
        backoff.delay = asked.clamp(backoff.delay, MAX_RETRY_AFTER);
        self.failure = Some((backoff, error.detail.clone()));
        for destination in self.destinations.values_mut() {
            destination.on_request_failed();
        }
        if let Some(token) = self.token.as_mut().filter(|token| now < token.expires_at) {
            let mut delay = backoff.delay;
            if token.has_stated_lifetime {
                delay = delay.max((token.expires_at - now) / 10);
            } else {
                token.expires_at = backoff.end() + DEFAULT_LIFETIME;
            }
            token.refresh_at = token.refresh_at.max(now + delay);
        }
    }

    fn unexpired(&self, now: Instant) -> Option<&AccessToken> {
        self.token.as_ref().filter(|token| now < token.expires_at)
    }

    fn destination(&mut self, call: CallId) -> &mut Destination {
        self.destinations.entry(call.destination).or_default()
    }
}

impl Backoff {
    fn after(previous: Option<Self>, since: Instant) -> Self {
        let delay = previous.map_or(MIN_BACKOFF, |previous| {
            MAX_FAILURE_BACKOFF.min(previous.delay * 2)
        });
        Self { since, delay }
    }

    fn end(self) -> Instant {
        self.since + self.delay
    }
}

#[cfg(test)]
mod tests;
