//! The limiter against models of handlers, in virtual time, with an endless backlog.

use std::collections::BTreeMap;

use super::*;
use crate::dispatch::random::Random;

const TIMEOUT_MS: u64 = 2_000;
const CEILING: usize = 64;

fn at(millis: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_millis(millis))
}

/// When each call ended, and how.
struct Run(Vec<(u64, Load)>);

impl Run {
    /// `handler` maps the start of a call to its end and result. Each of `clients` has its own
    /// limiter.
    fn of(clients: usize, seconds: u64, mut handler: impl FnMut(u64) -> (u64, Load)) -> Self {
        let limiter = |_| {
            (
                ConcurrencyLimiter::new(CEILING, Duration::from_millis(TIMEOUT_MS)),
                0,
            )
        };
        let mut clients: Vec<_> = (0..clients).map(limiter).collect();
        let mut in_flight = BTreeMap::new();
        let mut ended = Vec::new();
        let mut now = 0;
        let mut number = 0;
        while now < seconds * 1_000 {
            for (client, (limiter, running)) in clients.iter_mut().enumerate() {
                while limiter.next_call(*running, Purpose::Work, at(now)) == NextCall::Now {
                    *running += 1;
                    number += 1;
                    let (end, load) = handler(now);
                    let load = if end > now + TIMEOUT_MS {
                        Load::TimedOut
                    } else {
                        load
                    };
                    let permit = limiter.start(CallKind::First, *running - 1, at(now));
                    in_flight.insert((end.min(now + TIMEOUT_MS), number), (client, permit, load));
                }
            }
            let next = clients
                .iter()
                .map(|(limiter, running)| limiter.next_call(*running, Purpose::Work, at(now)));
            let first_end = in_flight.first_key_value().map(|((end, _), _)| at(*end));
            if let Some(NextCall::At(next)) = next.min()
                && first_end.is_none_or(|end| next < end)
            {
                now += u64::try_from(next.since(at(now)).as_nanos().div_ceil(1_000_000)).unwrap();
                continue;
            }
            let ((end, _), (client, permit, load)) = in_flight.pop_first().unwrap();
            let (limiter, running) = &mut clients[client];
            now = end;
            *running -= 1;
            limiter.end(permit, load, *running, at(now));
            assert!((1..=CEILING).contains(&limiter.limit()));
            ended.push((now, load));
        }
        Self(ended)
    }

    fn count(&self, load: Load, from_second: u64) -> u64 {
        let matching = self
            .0
            .iter()
            .filter(|(end, found)| *found == load && *end > from_second * 1_000);
        matching.count().try_into().unwrap()
    }
}

/// A server with a fixed number of workers and an unbounded queue. It also works on calls that have
/// timed out.
fn queueing(workers: usize, mut service: impl FnMut(u64) -> u64) -> impl FnMut(u64) -> (u64, Load) {
    let mut free_at = vec![0; workers];
    move |now| {
        let next = free_at.iter_mut().min().unwrap();
        *next = now.max(*next) + service(now);
        (*next, Load::Success)
    }
}

fn up_to(random: &mut Random, most: u64) -> u64 {
    random
        .up_to(Duration::from_millis(most))
        .as_millis()
        .try_into()
        .unwrap()
}

#[test]
fn a_handler_with_a_queue_is_kept_busy_and_no_call_times_out() {
    for (clients, workers, service) in [
        (1, 1, 100),
        (3, 1, 100),
        (1, 1, 500),
        (1, 1, 680),
        (1, 1, 900),
        (1, 4, 20),
        (1, 4, 400),
        (1, 50, 10),
    ] {
        let run = Run::of(clients, 600, queueing(workers, |_| service));
        let capacity = 600_000 / service * u64::try_from(workers).unwrap();
        let case = format!("{clients} clients, {workers} workers, {service} ms");
        assert_eq!(run.count(Load::TimedOut, 0), 0, "{case}");
        assert!(run.count(Load::Success, 0) * 100 >= capacity * 95, "{case}");
    }
}

#[test]
fn a_handler_that_cannot_take_two_calls_within_the_timeout_is_rarely_given_two() {
    let run = Run::of(1, 3_600, queueing(1, |_| 1_200));
    let succeeded = run.count(Load::Success, 0);
    let timed_out = run.count(Load::TimedOut, 0);
    assert!(
        succeeded >= 2_700 && timed_out * 20 < succeeded,
        "{succeeded} and {timed_out} timeouts"
    );
}

#[test]
fn slow_errors_raise_the_limit() {
    let run = Run::of(1, 5, |now| (now + 200, Load::Error));
    assert!(run.count(Load::Error, 0) > 1_000);
}

#[test]
fn a_cold_start_does_not_lead_to_timeouts() {
    let mut first = true;
    let run = Run::of(
        1,
        60,
        queueing(1, |_| {
            if std::mem::take(&mut first) {
                1_200
            } else {
                100
            }
        }),
    );
    assert_eq!(run.count(Load::TimedOut, 0), 0);
}

#[test]
fn timeouts_stop_soon_after_a_handler_loses_most_of_its_capacity() {
    let run = Run::of(1, 60, queueing(1, |now| if now < 10_000 { 5 } else { 100 }));
    assert!(run.count(Load::TimedOut, 10) > 0);
    assert_eq!(run.count(Load::TimedOut, 30), 0);
    assert!(run.count(Load::Success, 30) >= 285);
}

#[test]
fn a_handler_that_is_slow_for_some_records_is_not_throttled() {
    for (percent, slow) in [
        (1, 1_900),
        (10, 1_900),
        (10, 5_000),
        (30, 5_000),
        (50, 1_500),
    ] {
        let mut random = Random::new(percent);
        let latency = |now| {
            (
                now + if up_to(&mut random, 100) < percent {
                    slow
                } else {
                    10
                },
                Load::Success,
            )
        };
        let calls = Run::of(1, 120, latency).0.len();
        let mean = (percent * slow.min(TIMEOUT_MS) + (100 - percent) * 10) / 100;
        let unlimited = usize::try_from(120_000 / mean).unwrap() * CEILING;
        assert!(
            calls * 10 >= unlimited * 9,
            "{percent} % take {slow} ms: {calls} of {unlimited}"
        );
    }
}

#[test]
fn a_handler_that_is_slow_for_all_records_reaches_the_ceiling() {
    for (fast_until, least, spread) in [
        (0, 1_200, 0),
        (0, 1_700, 0),
        (0, 800, 600),
        (5_000, 1_000, 0),
        (5_000, 550, 400),
    ] {
        let mut random = Random::new(1);
        let latency = |now| {
            if now < fast_until {
                10
            } else {
                least + up_to(&mut random, spread)
            }
        };
        let calls = Run::of(1, 180, queueing(1_000, latency)).count(Load::Success, 60);
        let unlimited = 120_000 / (least + spread / 2) * 64;
        assert!(
            calls * 10 >= unlimited * 9,
            "{least} + {spread} ms: {calls} of {unlimited}"
        );
    }
}

#[test]
fn throughput_recovers_within_seconds_of_an_outage() {
    let outage = 5_000..20_000;
    let run = Run::of(1, 35, |now| {
        if outage.contains(&now) {
            (now + 1, Load::Rejected)
        } else {
            (now + 100, Load::Success)
        }
    });
    assert!(run.count(Load::Success, 25) >= 64 * 10 * 9);
}

#[test]
fn cheap_errors_do_not_raise_the_limit_for_the_work_behind_them() {
    let mut work = queueing(1, |now| if now < 5_000 { 3 } else { 100 });
    let run = Run::of(1, 30, |now| {
        (
            work(now).0,
            if now < 5_000 {
                Load::Error
            } else {
                Load::Success
            },
        )
    });
    assert_eq!(run.count(Load::TimedOut, 0), 0);
}

#[test]
fn a_limit_that_is_not_used_does_not_grow() {
    let mut limiter = ConcurrencyLimiter::new(CEILING, Duration::from_secs(2));
    for second in 0..100 {
        let permit = limiter.start(CallKind::First, 0, at(second * 1_000));
        limiter.end(permit, Load::Success, 0, at(second * 1_000 + 10));
    }
    assert_eq!(limiter.limit(), 2);
}
