use super::*;

const LONG: Duration = Duration::from_secs(3_600);

/// Two tasks, one of which waits for a transaction.
fn states() -> StateReader {
    let reading = |stage, next| PartitionRestore {
        stage,
        next: Offset(next),
        ..PartitionRestore::new(
            Epoch(1),
            Offset(90),
            (
                KeyHasher::new(1),
                redrive_core::config::policy::OrderMode::None.into(),
            ),
        )
    };
    let readings = [
        (Partition(3), reading(ReadState::Reads, 40)),
        (Partition(4), reading(ReadState::Waits, 0)),
    ]
    .into();
    StateReader {
        readings,
        ..StateReader::default()
    }
}

#[test]
fn restore_progress_is_reported_periodically() {
    let mut states = states();
    assert_eq!(states.progress(LONG), []);
    let told = RestoreProgress {
        partition: Partition(3),
        next: Offset(40),
        end: Offset(90),
    };
    assert_eq!(states.progress(Duration::ZERO), [told]);
    assert_eq!(states.progress(LONG), []);
}

#[test]
fn unfinished_reads_restart_after_a_client_error() {
    let mut states = states();
    assert!(states.is_reading());
    let progress_message = |states: &StateReader, epoch| {
        states.progress_message("state", (Partition(3), Epoch(epoch)))
    };
    assert_eq!(
        progress_message(&states, 1).unwrap(),
        "`state/3` is being read, up to `40` of `90`"
    );
    assert_eq!(progress_message(&states, 2), None, "a different epoch");

    states.restart_reads();
    assert!(!states.is_reading());
    assert_eq!(progress_message(&states, 1), None);
    assert!(
        states
            .readings
            .values()
            .all(|reading| reading.next == Offset(0))
    );
}
