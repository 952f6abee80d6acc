use super::*;
use crate::client::stopwatch::MonotonicTimer;

#[test]
fn prints_the_throughput_at_a_thousand_records_per_transaction() {
    let rig = Rig::new();
    let value = Bytes::from(vec![b'x'; 200]);
    for (records, transactions) in [(100, 100_u32), (1_000, 50), (10_000, 5)] {
        let template: Vec<Write> = (0..records).map(|_| write(TIER, value.clone())).collect();
        let clock = MonotonicTimer::start();
        for number in 1..=u64::from(transactions) {
            assert_eq!(
                rig.transact(transaction(number, template.clone())),
                TransactionResult::Committed
            );
        }
        let took = clock.elapsed().as_secs_f64();
        let total = f64::from(records) * f64::from(transactions);
        println!(
            "{records} records a transaction: {:.0} records/s, {:.1} ms a transaction",
            total / took,
            took * 1e3 / f64::from(transactions)
        );
    }
}
