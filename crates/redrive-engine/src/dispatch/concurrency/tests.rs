//! The limiter against models of handlers, in virtual time, with an endless backlog.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use redrive_core::time::Timestamp;

use super::*;
use crate::dispatch::random::Random;

const TIMEOUT_MS: u64 = 2_000;

fn at(millis: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_millis(millis))
}

fn now_at(millis: u64) -> Now {
    Now {
        mono: at(millis),
        wall: Timestamp::from_millis(1_700_000_001_234).plus(Duration::from_millis(millis)),
    }
}

fn limiter(ceiling: usize, timeout: u64, memory: usize) -> ConcurrencyLimiter {
    let policy = Policy {
        handler_timeout: Duration::from_millis(timeout),
        adaptive_concurrency: true,
        ..Policy::default()
    };
    ConcurrencyLimiter::new(ceiling, memory, &policy)
}

/// The workers that call one handler, each with its own limiter.
struct Clients {
    /// When each starts, in milliseconds.
    starts: Vec<u64>,
    ceiling: usize,
    timeout: u64,
}

struct Run {
    /// When each call ended, and how.
    ended: Vec<(u64, Load)>,
    /// The final limit of each client.
    limits: Vec<ConcurrencyLimit>,
    /// The calls of each client in the second half of the run.
    late_calls: Vec<usize>,
    most_in_flight: usize,
}

impl Clients {
    fn with_defaults(count: usize) -> Self {
        Self {
            starts: vec![0; count],
            ceiling: 10_000,
            timeout: 30_000,
        }
    }

    /// `handler` maps the start of a call to its end and result.
    fn run(&self, seconds: u64, mut handler: impl FnMut(u64) -> (u64, Load)) -> Run {
        let client = |start: &u64| (*start, limiter(self.ceiling, self.timeout, usize::MAX), 0);
        let mut clients: Vec<_> = self.starts.iter().map(client).collect();
        if let [_, _, ..] = clients[..] {
            for (_, limiter, _) in &mut clients {
                limiter.set_peers(Peers::Some);
            }
        }
        let mut in_flight = BTreeMap::new();
        let mut ended = Vec::new();
        let mut late_calls = vec![0; clients.len()];
        let mut most_in_flight = 0;
        let mut now = 0;
        let mut number = 0;
        let next_call = |(start, limiter, running): &(u64, ConcurrencyLimiter, usize), now| {
            let started = NextCall::after((now < *start).then(|| at(*start)));
            limiter
                .next_call(*running, Purpose::Work, at(now))
                .max(started)
        };
        while now < seconds * 1_000 {
            for (index, client) in clients.iter_mut().enumerate() {
                while next_call(client, now) == NextCall::Now {
                    let (_, limiter, running) = client;
                    let (end, load) = match handler(now) {
                        (end, _) if end > now + self.timeout => {
                            (now + self.timeout, Load::TimedOut)
                        }
                        response => response,
                    };
                    let permit = limiter.start(CallKind::First, *running, at(now));
                    *running += 1;
                    number += 1;
                    in_flight.insert((end, number), (index, permit, load));
                }
            }
            most_in_flight = most_in_flight.max(in_flight.len());
            let next = clients.iter().map(|client| next_call(client, now));
            let first_end = in_flight.first_key_value().map(|((end, _), _)| at(*end));
            if let Some(NextCall::At(next)) = next.min()
                && first_end.is_none_or(|end| next < end)
            {
                now += u64::try_from(next.since(at(now)).as_nanos().div_ceil(1_000_000)).unwrap();
                continue;
            }
            let ((end, _), (index, permit, load)) = in_flight.pop_first().unwrap();
            let (_, limiter, running) = &mut clients[index];
            now = end;
            *running -= 1;
            limiter.end(permit, load, *running, now_at(now));
            assert!((1..=self.ceiling).contains(&limiter.limit().calls));
            ended.push((now, load));
            late_calls[index] += usize::from(now > seconds * 500);
        }
        let limits = clients.iter().map(|(_, limiter, _)| limiter.limit());
        Run {
            ended,
            limits: limits.collect(),
            late_calls,
            most_in_flight,
        }
    }
}

impl Run {
    /// With a ceiling of 64 and a short timeout.
    fn of(clients: usize, seconds: u64, handler: impl FnMut(u64) -> (u64, Load)) -> Self {
        let clients = Clients {
            ceiling: USUAL_CONCURRENCY,
            timeout: TIMEOUT_MS,
            ..Clients::with_defaults(clients)
        };
        clients.run(seconds, handler)
    }

    fn count(&self, load: Load, from_second: u64) -> u64 {
        let matching = self
            .ended
            .iter()
            .filter(|(end, found)| *found == load && *end > from_second * 1_000);
        matching.count().try_into().unwrap()
    }
}

/// A server with a fixed number of workers and an unbounded queue. It also works on calls that have
/// timed out.
fn queueing(workers: usize, mut service: impl FnMut(u64) -> u64) -> impl FnMut(u64) -> (u64, Load) {
    let mut free_at = BinaryHeap::from(vec![Reverse(0); workers]);
    move |now| {
        let mut next = free_at.peek_mut().unwrap();
        next.0 = now.max(next.0) + service(now);
        (next.0, Load::Success)
    }
}

/// A lognormal time with this median and a σ of 0.8.
fn with_tail(random: &mut Random, median: u64) -> u64 {
    let normal = (0..12).map(|_| random.up_to(Duration::from_secs(1)).as_secs_f64());
    let factor = ((normal.sum::<f64>() - 6.0) * 0.8).exp();
    let time = Duration::from_millis(median).mul_f64(factor);
    time.as_millis().try_into().unwrap()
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
        assert!(run.count(Load::Success, 0) * 100 >= capacity * 88, "{case}");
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
    let run = Run::of(1, 60, queueing(1, |now| if now < 10_000 { 1 } else { 500 }));
    assert!(run.count(Load::TimedOut, 10) > 0);
    assert_eq!(run.count(Load::TimedOut, 40), 0);
    assert!(run.count(Load::Success, 40) >= 34);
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
        // Calls that take most of the timeout make the start slow.
        let run = Run::of(1, 150, latency);
        let calls = run.count(Load::Success, 30) + run.count(Load::TimedOut, 30);
        let mean = (percent * slow.min(TIMEOUT_MS) + (100 - percent) * 10) / 100;
        let unlimited = 120_000 / mean * 64;
        assert!(
            calls * 100 >= unlimited * 90,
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
            (now + 1, Load::Unavailable)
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
    let mut limiter = limiter(64, TIMEOUT_MS, usize::MAX);
    for second in 0..100 {
        let permit = limiter.start(CallKind::First, 0, at(second * 1_000));
        limiter.end(permit, Load::Success, 0, now_at(second * 1_000 + 10));
    }
    assert_eq!(limiter.limit().calls, 2);
}

#[test]
fn workers_that_start_under_load_get_a_share_and_build_no_queue() {
    let clients = Clients {
        starts: vec![0, 10_000, 20_000, 30_000, 40_000],
        ..Clients::with_defaults(0)
    };
    let smallest_share = |seed| {
        let mut random = Random::new(seed);
        let run = clients.run(160, queueing(100, |_| with_tail(&mut random, 100)));
        let limits: usize = run.limits.iter().map(|limit| limit.calls).sum();
        assert!(limits < 400, "{limits}");
        let calls = run.late_calls;
        calls.iter().min().unwrap() * 100 / calls.iter().sum::<usize>()
    };
    // Chance decides which worker has the lowest estimate. An equal share is 20 %.
    let percents = Vec::from_iter((0..8).map(smallest_share));
    assert!(percents.iter().sum::<usize>() >= 8 * 5, "{percents:?}");
}

#[test]
fn first_calls_that_are_fast_by_chance_do_not_keep_the_limit_low() {
    let mean_limit = |workers| {
        let clients = Clients {
            ceiling: 300,
            ..Clients::with_defaults(workers)
        };
        let limits = (0..40).flat_map(|seed| {
            let mut random = Random::new(seed);
            let handler = |now| (now + with_tail(&mut random, 500), Load::Success);
            clients.run(15, handler).limits
        });
        limits.map(|limit| limit.calls).sum::<usize>() / (40 * workers)
    };
    let [alone, with_peer] = [1, 2].map(mean_limit);
    assert!(alone == 300 && with_peer >= 220, "{alone}, {with_peer}");
}

#[test]
fn a_peer_may_join_between_the_last_success_of_a_round_and_its_end() {
    let mut limiter = limiter(64, TIMEOUT_MS, usize::MAX);
    let permits = [0, 1, 2, 3, 4, 5].map(|beside| limiter.start(CallKind::First, beside, at(0)));
    for permit in &permits[1..] {
        limiter.end(*permit, Load::Success, 1, now_at(0));
    }
    limiter.set_peers(Peers::Some);
    limiter.end(permits[0], Load::NoInformation, 0, now_at(10));
    assert!(limiter.limit().calls <= 6);
}

#[test]
fn a_handler_that_becomes_slower_but_has_room_keeps_its_calls() {
    for slower in [140, 300, 1_000] {
        let clients = Clients {
            ceiling: 500,
            ..Clients::with_defaults(1)
        };
        let mut random = Random::new(slower);
        let latency = |now| with_tail(&mut random, if now < 20_000 { 100 } else { slower });
        let calls = clients
            .run(80, queueing(500, latency))
            .count(Load::Success, 30);
        let most = 500 * 50_000 / (slower * 138 / 100);
        assert!(calls * 100 >= most * 85, "{slower} ms: {calls} of {most}");
    }
}

#[test]
fn workers_with_small_limits_follow_a_handler_that_becomes_ten_times_slower() {
    let clients = Clients {
        ceiling: 16,
        ..Clients::with_defaults(2)
    };
    // Two slots keep the limits small, until the handler scales out.
    let mut before = queueing(2, |_| 200);
    let run = clients.run(600, |now| match now {
        ..30_000 => before(now),
        _ => (now + 2_000, Load::Success),
    });
    let limits = Vec::from_iter(run.limits.iter().map(|limit| limit.calls));
    assert_eq!(limits, [16, 16]);
}

#[test]
fn a_limit_stays_near_a_small_capacity_and_names_it() {
    let run = Clients::with_defaults(1).run(60, queueing(12, |_| 60));
    assert!(
        run.most_in_flight <= USUAL_CONCURRENCY,
        "{}",
        run.most_in_flight
    );
    let limit = run.limits[0];
    assert!(
        limit.calls <= 24 && limit.bound == Bound::Capacity,
        "{limit:?}"
    );
}

#[test]
fn a_handler_with_20000_calls_per_second_queues_for_at_most_three_times_its_work() {
    for (clients, slots, work) in [(1, 100, 5), (1, 400, 20), (5, 400, 20), (5, 2_000, 100)] {
        let run = Clients::with_defaults(clients).run(10, queueing(slots, |_| work));
        let calls: usize = run.limits.iter().map(|limit| limit.calls).sum();
        let expected = slots * 2..=slots * 4;
        assert!(expected.contains(&calls), "{calls} for {slots}");
    }
}

#[test]
fn a_429_keeps_the_limit_from_passing_64_and_a_rare_503_does_not() {
    let most_beside = |failure| {
        let mut random = Random::new(1);
        let handler = |now| match up_to(&mut random, 100) {
            0 => (now + 1, failure),
            _ => (now + 200, Load::Success),
        };
        let clients = Clients {
            ceiling: 500,
            ..Clients::with_defaults(1)
        };
        clients.run(30, handler).limits[0]
    };
    let throttled = most_beside(Load::Throttled);
    assert!(throttled.calls <= 100, "{throttled:?}");
    assert_eq!(most_beside(Load::Unavailable).calls, 500);
}

#[test]
fn calls_that_hang_do_not_use_up_the_limit() {
    for percent in [1, 30, 60] {
        let mut random = Random::new(percent);
        let mut work = queueing(4, |_| 50);
        let handler = |now| match up_to(&mut random, 100) < percent {
            true => (u64::MAX, Load::Success),
            false => work(now),
        };
        let calls = Clients::with_defaults(1)
            .run(60, handler)
            .count(Load::Success, 20);
        assert!(calls >= 40 * 80 / 3, "{percent} % hang: {calls}");
    }
}

#[test]
fn connections_and_responses_stay_within_the_memory_budget() {
    let mut limiter = limiter(10_000, TIMEOUT_MS, 16 << 20);
    let ceiling_after = |limiter: &mut ConcurrencyLimiter, bytes, responses| {
        (0..responses).for_each(|_| limiter.record_response_size(bytes));
        let ceiling = limiter.ceiling();
        (ceiling.calls, ceiling.bound)
    };
    assert_eq!(ceiling_after(&mut limiter, 1 << 20, 1), (16, Bound::Memory));
    assert_eq!(ceiling_after(&mut limiter, 0, 1_000), (512, Bound::Memory));
}

#[test]
fn a_handler_is_slow_after_10_s_at_three_times_its_usual_latency() {
    let is_slow = |slower, seconds: u64| {
        let mut limiter = limiter(64, TIMEOUT_MS, usize::MAX);
        for start in (0..60_000 + seconds * 1_000).step_by(500) {
            let permit = limiter.start(CallKind::First, 0, at(start));
            let latency = if start < 60_000 { 100 } else { slower };
            limiter.end(permit, Load::Success, 0, now_at(start + latency));
        }
        let latency = limiter.latency(at(60_000 + seconds * 1_000)).unwrap();
        latency.slow_for.is_some()
    };
    let found = [(400, 20), (400, 5), (250, 60), (400, 4_000)].map(|(to, time)| is_slow(to, time));
    assert_eq!(found, [true, false, false, false]);
}
