//! Reads the `Retry-After` header.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redrive_core::time::timestamp::{self, ParsedTimestamp};
use redrive_core::time::{Timestamp, delay};
use reqwest::header::{DATE, HeaderMap, RETRY_AFTER};

/// The [delay] in `Retry-After`. A time is relative to the response's `Date`, so clock skew does no
/// harm; without one, the local clock is used. An invalid value is ignored.
pub fn read(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let asked = text(RETRY_AFTER)?;
    if let Some(Ok(ParsedTimestamp::Exact(date))) = text(DATE).map(timestamp::parse) {
        delay::parse(asked, date)
    } else {
        delay::parse(asked, now())
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "converts a Retry-After date to a delay"
)]
fn now() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    Timestamp::from_millis(0).plus(since_epoch.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(pairs: &[(&'static str, &str)]) -> Option<Duration> {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.insert(*name, value.parse().unwrap());
        }
        read(&headers)
    }

    #[test]
    fn a_date_is_relative_to_the_response_date() {
        let until = ("retry-after", "Wed, 21 Oct 2015 07:30:00 GMT");
        assert_eq!(
            asked(&[until, ("date", "Wed, 21 Oct 2015 07:28:00 GMT")]),
            Some(Duration::from_secs(120))
        );
        assert_eq!(
            asked(&[until, ("date", "Wed, 21 Oct 2015 07:31:00 GMT")]),
            Some(Duration::ZERO)
        );
        assert_eq!(
            asked(&[until]),
            Some(Duration::ZERO),
            "long past by this machine's clock"
        );
    }

    #[test]
    fn unix_seconds_are_a_time() {
        let date = ("date", "Sat, 26 Dec 2026 14:03:26 GMT");
        assert_eq!(
            asked(&[("retry-after", "1798293814"), date]),
            Some(Duration::from_secs(8))
        );
        assert_eq!(asked(&[date]), None);
    }
}
