//! Remembers whether a team's own consumer reads `return-to`.

use std::time::Duration;

use redrive_core::time::Monotonic;
use redrive_kafka::admin::return_topic::Subscription;

/// Each check opens a connection, and a subscription changes only with a deploy.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct SubscriptionCache {
    checked_at: Option<Monotonic>,
    /// The text of the warning, if the last check has found no subscription.
    pub(super) missing: Option<String>,
}

impl SubscriptionCache {
    pub(super) fn refresh(&mut self, now: Monotonic, check: impl FnOnce() -> Option<Subscription>) {
        if self
            .checked_at
            .is_none_or(|at| now.since(at) >= CHECK_INTERVAL)
        {
            self.checked_at = Some(now);
            self.missing = match check() {
                Some(Subscription::Missing(text)) => Some(text),
                Some(Subscription::Found(_) | Subscription::Unknown(_)) | None => None,
            };
        }
    }
}
