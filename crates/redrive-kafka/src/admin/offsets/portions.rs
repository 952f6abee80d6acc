//! In which portions the client is asked for offsets.
//!
//! It searches its whole question for each partition, twice (librdkafka 2.12): a question takes the square of its size, half a
//! second of a core at 8,000. Cut between leaders, it costs the brokers no further request.

use std::collections::BTreeMap;

/// The partitions of several leaders are one portion up to so many: beyond that a further thread costs less.
const TOGETHER: usize = 2_000;

/// A broker that leads more gets a request for each so many, or the client would use up its time to wait before it has sent one.
const OF_ONE_LEADER: usize = 8_000;

/// Cuts what is `asked`, each with the id of its leader. No portion is empty.
pub(super) fn of<T: Copy>(asked: impl Iterator<Item = (i32, T)>) -> Vec<Vec<T>> {
    let mut led: BTreeMap<_, Vec<T>> = BTreeMap::new();
    asked.for_each(|(leader, it)| led.entry(leader).or_default().push(it));
    let mut portions: Vec<Vec<T>> = Vec::new();
    for some in led.values().flat_map(|all| all.chunks(OF_ONE_LEADER)) {
        match portions.last_mut() {
            Some(last) if last.len() + some.len() <= TOGETHER => last.extend(some),
            _ => portions.push(some.to_vec()),
        }
    }
    portions
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of so many partitions that are led in turn.
    fn sizes(partitions: usize, leaders: &[i32]) -> Vec<usize> {
        let portions = of(leaders.iter().copied().cycle().zip(0..partitions));
        let mut all = portions.concat();
        all.sort_unstable();
        assert!(all.into_iter().eq(0..partitions), "each is asked for once");
        portions.iter().map(Vec::len).collect()
    }

    #[test]
    fn few_partitions_are_one_question_whoever_leads_them() {
        assert_eq!(sizes(2_000, &[1, 2, 3]), [2_000]);
        assert!(sizes(0, &[1]).is_empty());
    }

    #[test]
    fn many_are_cut_between_their_leaders() {
        assert_eq!(sizes(9_000, &[1, 2, 3]), [3_000; 3]);
        assert_eq!(sizes(4_500, &[1, 2, 3, 4, 5]), [1_800, 1_800, 900]);
    }

    #[test]
    fn those_of_one_leader_are_cut_only_beyond_eight_thousand() {
        assert_eq!(sizes(8_000, &[1]), [8_000]);
        assert_eq!(sizes(20_000, &[1]), [8_000, 8_000, 4_000]);
    }
}
