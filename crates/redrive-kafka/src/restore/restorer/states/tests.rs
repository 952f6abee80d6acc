use super::*;

const LONG: Duration = Duration::from_secs(3_600);

/// Two tasks, one of which waits for a transaction.
fn states() -> States {
    let reading = |stage, next| Reading {
        stage,
        next: Offset(next),
        ..Reading::new(
            Epoch(1),
            Offset(90),
            (KeyHasher::new(1), OrderPolicy::default()),
        )
    };
    let readings = [
        (Partition(3), reading(Stage::Reads, 40)),
        (Partition(4), reading(Stage::Waits, 0)),
    ]
    .into();
    States {
        readings,
        ..States::default()
    }
}

#[test]
fn restore_progress_is_reported_periodically() {
    let mut states = states();
    assert_eq!(states.progress(LONG), []);
    let told = Progress {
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
    let goes_on = |states: &States, epoch| states.goes_on("state", (Partition(3), Epoch(epoch)));
    assert_eq!(
        goes_on(&states, 1).unwrap(),
        "`state/3` is being read, up to `40` of `90`"
    );
    assert_eq!(goes_on(&states, 2), None, "a different epoch");

    states.begin_anew();
    assert!(!states.is_reading());
    assert_eq!(goes_on(&states, 1), None);
    assert!(
        states
            .readings
            .values()
            .all(|reading| reading.next == Offset(0))
    );
}
