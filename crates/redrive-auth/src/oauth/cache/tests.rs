use super::*;

const HOUR: u32 = 3_600;

/// Sends records in virtual time, and repeats undecided ones each second.
/// The tokens are numbered from 1.
struct Client {
    cache: TokenCache,
    now: Instant,
    lifetime: Option<Duration>,
    /// How many token requests succeed.
    quota: u32,
    retry_after: Option<Duration>,
    requests: u32,
    /// The seconds between records.
    gap: u32,
    rejection: Rejection,
}

impl Client {
    fn new() -> Self {
        Self {
            cache: TokenCache::default(),
            now: Instant::now(),
            lifetime: Some(Duration::from_secs(86_400)),
            quota: u32::MAX,
            retry_after: None,
            requests: 0,
            gap: 1,
            rejection: Rejection::Unauthorized,
        }
    }

    /// Its tokens state no lifetime, and its service rejects with 403.
    fn forbidden() -> Self {
        Self {
            lifetime: None,
            rejection: Rejection::Forbidden,
            ..Self::new()
        }
    }

    /// Returns the number of records that failed or found no token. `accepts` gets the second in
    /// which the record arrived, and the token's number.
    fn run(&mut self, seconds: u32, accepts: impl Fn(u32, u32) -> bool) -> usize {
        let mut waiting = Vec::new();
        let mut failed = 0;
        for second in 0..seconds {
            self.now += Duration::from_secs(1);
            if second % self.gap == 0 {
                waiting.insert(0, (CallId::new((), self.now), second));
            }
            waiting.retain(|(call, second)| {
                let result = self.call(*call, |token| accepts(*second, token));
                failed += usize::from(result == Some(false));
                result.is_none()
            });
        }
        failed + waiting.len()
    }

    /// Returns `None` if a rejection is undecided.
    fn call(&mut self, call: CallId, accepts: impl Fn(u32) -> bool) -> Option<bool> {
        if self.cache.is_refresh_due(self.now) {
            self.fetch();
        }
        let Some(header) = self.cache.valid(self.now).cloned().or_else(|| self.fetch()) else {
            return Some(false);
        };
        if self.send(call, &header, &accepts) {
            return Some(true);
        }
        let newer = match self.cache.renewal(call, &header, self.rejection, self.now) {
            Renewal::Keep => return Some(false),
            Renewal::Wait(_) | Renewal::Defer => return None,
            Renewal::Use(newer) => newer,
            Renewal::Request => self.fetch()?,
        };
        Some(self.send(call, &newer, &accepts))
    }

    fn send(&mut self, call: CallId, header: &HeaderValue, accepts: impl Fn(u32) -> bool) -> bool {
        let is_accepted = accepts(header.to_str().unwrap().parse().unwrap());
        if is_accepted {
            self.cache.on_accepted(call, header, self.now, self.now);
        }
        is_accepted
    }

    fn fetch(&mut self) -> Option<HeaderValue> {
        self.cache.check_backoff(self.now).ok()?;
        self.requests += 1;
        if self.requests > self.quota {
            let error = TokenError {
                detail: String::new(),
                retry_after: self.retry_after,
            };
            self.cache.on_failed(&error, self.now);
            return None;
        }
        let grant = Grant {
            header: self.requests.into(),
            lifetime: self.lifetime,
        };
        self.cache.on_granted(&grant, self.now);
        Some(grant.header)
    }
}

#[test]
fn a_token_for_a_day_is_refreshed_after_twelve_hours() {
    let mut client = Client::new();
    assert_eq!(
        (client.run(12 * HOUR, |_, _| true), client.requests),
        (0, 1)
    );
    assert_eq!((client.run(1, |_, _| true), client.requests), (0, 2));
}

#[test]
fn records_that_get_401_cost_few_tokens() {
    for (gap, rejected) in [(1, 1), (1, 8), (30, 1)] {
        let mut client = Client::new();
        client.gap = gap;
        let failed = client.run(23 * HOUR, |second, _| second / gap % 20 < 20 - rejected);
        assert_eq!(u32::try_from(failed), Ok(23 * HOUR / gap / 20 * rejected));
        assert!(client.requests < 10, "{} tokens", client.requests);
    }
}

#[test]
fn repeated_revocations_fail_no_call() {
    let mut client = Client::new();
    assert_eq!(client.run(HOUR, |second, token| token > second / 10), 0);
}

#[test]
fn a_revocation_fails_no_good_record_although_some_records_get_401() {
    for gap in [1, 30, 600] {
        let mut client = Client::new();
        client.gap = gap;
        client.run(200 * gap, |second, _| second / gap % 20 != 5);
        let revoked = client.requests;
        assert_eq!(client.run(62, |_, token| token > revoked), 0);
    }
}

#[test]
fn many_rejected_records_shorten_the_wait_for_a_renewal() {
    let mut client = Client::new();
    client.run(HOUR, |second, _| second > 1_000);
    let revoked = client.requests;
    assert_eq!(client.run(11, |_, token| token > revoked), 0);
}

#[test]
fn a_slow_call_from_before_a_revocation_does_not_keep_the_token() {
    let mut client = Client::new();
    let header = client.fetch().unwrap();
    let later = client.now + MIN_BACKOFF;
    let [call, slow] = [1, 2].map(|record| CallId::new((), record));
    client.cache.renewal(call, &header, client.rejection, later);
    client.cache.on_accepted(slow, &header, client.now, later);
    assert_eq!(
        client.cache.renewal(call, &header, client.rejection, later),
        Renewal::Request
    );
}

#[test]
fn renewals_that_do_not_help_back_off_to_five_minutes() {
    let mut client = Client::new();
    client.run(HOUR, |_, _| false);
    let before = client.requests;
    client.run(HOUR, |_, _| false);
    assert_eq!(client.requests - before, 12);
}

#[test]
fn failed_requests_back_off_and_honour_retry_after_for_up_to_an_hour() {
    for (retry_after, requests) in [(None, 903), (Some(600), 12), (Some(u64::MAX), 2)] {
        let mut client = Client::new();
        client.quota = 0;
        client.retry_after = retry_after.map(Duration::from_secs);
        client.run(2 * HOUR, |_, _| true);
        assert_eq!(client.requests, requests);
    }
}

#[test]
fn a_token_that_cannot_be_refreshed_is_used_until_its_stated_expiry() {
    for (lifetime, failed) in [(Some(Duration::from_secs(10_000)), 1_000), (None, 0)] {
        let mut client = Client::new();
        client.quota = 1;
        client.lifetime = lifetime;
        assert_eq!(client.run(10_000, |_, _| true), failed);
    }
}

#[test]
fn a_failed_request_revives_no_expired_token_and_is_soon_repeated() {
    for (idle, failed) in [(2_000, 0), (7_200, 2)] {
        let mut client = Client::new();
        client.quota = 1;
        client.lifetime = None;
        client.fetch();
        client.now += Duration::from_secs(idle);
        assert_eq!((client.run(2, |_, _| true), client.requests), (failed, 3));
    }
}

#[test]
fn each_expiry_that_causes_403_costs_one_token_and_no_record() {
    let mut client = Client::forbidden();
    let failed = client.run(HOUR, |second, token| token > second / 600);
    assert_eq!((failed, client.requests), (0, 6));
}

#[test]
fn a_403_among_successes_costs_no_token() {
    let mut client = Client::forbidden();
    let failed = client.run(1_000, |second, _| second % 20 != 5);
    assert_eq!((failed, client.requests), (50, 1));
}

#[test]
fn a_lasting_403_costs_one_token_in_five_minutes() {
    let mut client = Client::forbidden();
    client.run(HOUR, |_, _| false);
    let before = client.requests;
    client.run(HOUR, |_, _| false);
    assert_eq!(client.requests - before, 12);
}
