//! Checks that the counting allocator is installed and exact.

use redrive_testkit::allocator::count;

#[test]
fn what_is_allocated_and_freed_is_counted() {
    let before = count();
    let one = vec![0u8; 1_000];
    let two = vec![0u8; 500];
    drop(one);
    let after = count();
    assert_eq!(
        (after.bytes, after.peak),
        (before.bytes + 500, before.bytes + 1_500)
    );
    assert_eq!(after.allocations, before.allocations + 2);
    drop(two);
    assert_eq!(count().bytes, before.bytes);
}
