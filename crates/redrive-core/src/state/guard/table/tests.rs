//! Compares the table with a `BTreeMap`.

use std::collections::BTreeMap;

use super::*;

fn entry(number: u64) -> Entry {
    Entry::new(Version(i64::try_from(number).unwrap()), !number)
}

fn table() -> VersionTable {
    VersionTable::new(KeyHasher::new(7))
}

fn key(table: &VersionTable, number: u64) -> KeyHash {
    table.hash(&number.to_be_bytes())
}

#[test]
fn an_entry_stays_until_it_is_replaced_or_removed() {
    let mut table = table();
    let one = key(&table, 1);
    let two = key(&table, 2);
    assert_eq!(
        (
            table.get(one),
            table.remove(one),
            table.len(),
            table.is_empty()
        ),
        (None, None, 0, true)
    );
    table.set(one, entry(1));
    table.set(two, entry(2));
    table.set(one, entry(3));
    assert_eq!(
        (table.get(one), table.get(two), table.len()),
        (Some(entry(3)), Some(entry(2)), 2)
    );
    assert_eq!(
        (table.remove(one), table.get(one), table.len()),
        (Some(entry(3)), None, 1)
    );
    assert_eq!((table.get(two), table.is_empty()), (Some(entry(2)), false));
}

/// Randomly sets and removes up to `keys` keys, comparing with a map at every step.
fn compare(keys: u64, steps: u64, seed: u64) {
    let mut table = table();
    let mut map = BTreeMap::new();
    let draws = KeyHasher::new(seed);
    for step in 0..steps {
        let drawn = u64::try_from(draws.hash(&step.to_be_bytes()).first_bits(60)).unwrap();
        let number = drawn / 8 % keys;
        // Alternate between growing and shrinking phases.
        let sets = if (step / (keys * 2)).is_multiple_of(2) {
            7
        } else {
            1
        };
        let hash = key(&table, number);
        assert_eq!(table.get(hash), map.get(&number).copied());
        if drawn % 8 < sets {
            table.set(hash, entry(step));
            map.insert(number, entry(step));
        } else {
            assert_eq!(table.remove(hash), map.remove(&number));
        }
        assert_eq!(table.len(), map.len());
    }
    for number in 0..keys {
        assert_eq!(table.get(key(&table, number)), map.get(&number).copied());
    }
}

#[test]
fn the_table_matches_a_map_under_random_operations() {
    compare(3, 1_000, 1);
    compare(1_000, 30_000, 2);
    compare(50_000, 500_000, 3);
}

#[test]
fn removing_keys_frees_memory() {
    let mut table = table();
    let empty = table.memory();
    for number in 0..200_000 {
        table.set(key(&table, number), entry(number));
    }
    let full = table.memory();
    for number in 0..150_000 {
        table.remove(key(&table, number));
    }
    assert!(
        table.memory() * 5 < full * 2,
        "{} of {full} bytes",
        table.memory()
    );
    for number in 150_000..200_000 {
        assert_eq!(table.remove(key(&table, number)), Some(entry(number)));
    }
    assert_eq!(table, VersionTable::new(KeyHasher::new(7)));
    assert!(
        table.memory() < empty + 1_024 * 200,
        "{} bytes of an empty table",
        table.memory()
    );
}

#[test]
fn equality_ignores_capacity_and_insertion_order() {
    let mut left = table();
    let mut right = table();
    for number in 0..5_000 {
        left.set(key(&left, number), entry(number));
        right.set(key(&right, 4_999 - number), entry(4_999 - number));
    }
    for number in 5_000..50_000 {
        right.set(key(&right, number), entry(number));
    }
    assert_ne!(left, right);
    for number in 5_000..50_000 {
        right.remove(key(&right, number));
    }
    assert_eq!(left, right);
    assert_eq!(left.clone(), left);
    right.set(key(&right, 17), entry(18));
    assert_ne!(left, right);
    assert_ne!(table(), VersionTable::new(KeyHasher::new(8)));
}

#[test]
fn debug_output_shows_only_the_length() {
    let mut table = table();
    table.set(key(&table, 1), entry(1));
    assert_eq!(format!("{table:?}"), "VersionTable { len: 1, .. }");
}
