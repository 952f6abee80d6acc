//! The version table takes 56 bytes per key at rest and 80 while it grows. A lookup allocates
//! nothing.

use std::hint::black_box;
use std::time::{Duration, Instant};

use redrive_core::state::guard::{Entry, KeyHasher, Version, VersionTable};

use redrive_testkit::allocator::count;
use redrive_testkit::size;

/// The limit at rest, including all overhead.
const BYTES_PER_KEY: usize = 56;
/// The limit while the table grows.
const BYTES_PER_KEY_AT_PEAK: usize = 80;

fn keys() -> u64 {
    size::either(1_000_000, 10_000_000)
}

/// A typical order key.
fn key(number: u64) -> [u8; 24] {
    let mut key = *b"order-000000000000000000";
    let digits = key[6..].iter_mut().rev();
    digits.fold(number, |left, digit| {
        *digit = b'0' + u8::try_from(left % 10).unwrap();
        left / 10
    });
    key
}

fn entry(number: u64) -> Entry {
    Entry::new(Version(i64::try_from(number).unwrap()), number)
}

fn table() -> VersionTable {
    VersionTable::new(KeyHasher::new(0x5eed))
}

/// The highest bytes per key, and the key count at which it occurred.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd)]
struct Worst {
    bytes: f64,
    keys: usize,
}

impl Worst {
    fn see(&mut self, bytes: usize, keys: usize) {
        let bytes =
            f64::from(u32::try_from(bytes).unwrap()) / f64::from(u32::try_from(keys).unwrap());
        if bytes > self.bytes {
            *self = Self { bytes, keys };
        }
    }
}

#[test]
fn a_key_takes_few_bytes_at_every_size_and_in_every_moment_of_growth() {
    let before = count().bytes;
    let mut table = table();
    let mut at_rest = Worst::default();
    let mut at_peak = Worst::default();
    for number in 0..keys() {
        table.set(table.hash(&key(number)), entry(number));
        let now = count();
        let len = table.len();
        if len >= VersionTable::BOUND_FROM {
            at_rest.see(now.bytes - before, len);
            at_peak.see(now.peak - before, len);
        }
        if now.peak > now.bytes {
            assert_eq!(table.memory(), now.bytes - before, "with {len} keys");
        }
    }
    let end = table.memory();
    println!(
        "{} keys: {end} bytes; at rest {at_rest:?}, at the peak {at_peak:?}",
        table.len()
    );
    assert_eq!(u64::try_from(table.len()).unwrap(), keys());
    assert!(
        at_rest.bytes <= f64::from(u32::try_from(BYTES_PER_KEY).unwrap()),
        "{at_rest:?}"
    );
    assert!(
        at_peak.bytes <= f64::from(u32::try_from(BYTES_PER_KEY_AT_PEAK).unwrap()),
        "{at_peak:?}"
    );
}

#[test]
fn nothing_is_allocated_for_a_lookup_or_another_version_of_a_known_key() {
    let mut table = table();
    for number in 0..100_000 {
        table.set(table.hash(&key(number)), entry(number));
    }
    let before = count().allocations;
    let mut found = 0usize;
    for number in 0..200_000 {
        found += usize::from(table.get(table.hash(&key(number))).is_some());
    }
    for number in 0..100_000 {
        table.set(table.hash(&key(number)), entry(number + 1));
    }
    assert_eq!((count().allocations, found), (before, 100_000));
}

/// Prints timings. Their limit applies at full size, and catches only a wrong complexity, such as a
/// scan of all keys.
#[test]
fn each_of_a_million_keys_is_found_and_no_other() {
    let mut table = table();
    let set = timed("set", || {
        for number in 0..keys() {
            table.set(table.hash(&key(number)), entry(number));
        }
    });
    // 7,919 is coprime to every key count here, so each key is visited once, in scattered order.
    let known = timed("looked up, known", || {
        for number in 0..keys() {
            assert!(black_box(table.get(table.hash(&key(number * 7_919 % keys())))).is_some());
        }
    });
    let unknown = timed("looked up, unknown", || {
        for number in keys()..keys() * 2 {
            assert!(black_box(table.get(table.hash(&key(number)))).is_none());
        }
    });
    println!(
        "{} bytes of the process are in memory",
        resident().unwrap_or_default()
    );
    if size::is_full() {
        let slowest = set.max(known).max(unknown);
        assert!(slowest < Duration::from_micros(50), "{slowest:?} a key");
    }
}

/// Returns the time per key.
fn timed(what: &str, run: impl FnOnce()) -> Duration {
    #[expect(clippy::disallowed_methods, reason = "time is what is measured")]
    let from = Instant::now();
    run();
    let took = from.elapsed();
    let keys = u32::try_from(keys()).unwrap();
    println!(
        "{what}: {keys} keys in {took:?}, {:.1} million a second",
        f64::from(keys) / took.as_secs_f64() / 1e6
    );
    took / keys
}

/// The resident memory that Linux reports.
fn resident() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.split_whitespace()
        .next()?
        .parse::<usize>()
        .ok()
        .map(|kilobytes| kilobytes * 1024)
}
