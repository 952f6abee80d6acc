//! Formats events and actions as trace lines.

use std::fmt::{self, Display, Formatter, Write as _};

use redrive_core::failure::outcome::Outcome;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::Lane;
use redrive_core::worker::event::Transaction;
use redrive_core::worker::read::{FoundRecord, LoadedCases, LoadedHeld, RestoredTask};
use redrive_engine::{Input, Output};

pub(crate) fn event(event: &Input) -> impl Display + '_ {
    DisplayWith(move |f: &mut Formatter<'_>| write_event(f, event))
}

pub(crate) fn action(action: &Output) -> impl Display + '_ {
    DisplayWith(move |f: &mut Formatter<'_>| write_action(f, action))
}

struct DisplayWith<F>(F);

impl<F: Fn(&mut Formatter<'_>) -> fmt::Result> Display for DisplayWith<F> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        (self.0)(f)
    }
}

fn lane(lane: Lane) -> String {
    match lane {
        Lane::Source => "source".to_owned(),
        Lane::Control => "control".to_owned(),
        Lane::Replay => "replay".to_owned(),
        Lane::Held => "held".to_owned(),
        Lane::Tier(tier) => format!("tier{}", tier.0),
    }
}

fn delivery(id: &DeliveryId) -> String {
    format!(
        "p{} e{} {} {}",
        id.partition,
        id.epoch.0,
        lane(id.lane),
        id.offset
    )
}

fn write_event(f: &mut Formatter<'_>, event: &Input) -> fmt::Result {
    match event {
        Input::Fetched {
            partition,
            epoch,
            lane: from,
            records,
            ..
        } => {
            write!(f, "Fetched p{partition} e{} {}:", epoch.0, lane(*from))?;
            records
                .iter()
                .try_for_each(|record| write!(f, " {}", record.offset))
        }
        Input::Handled(outcomes) => {
            let (id, outcome) = &outcomes[0];
            write!(f, "Handled {}: ", delivery(id))?;
            match outcome {
                Outcome::Done(outputs) => write!(f, "done, {} outputs", outputs.len()),
                Outcome::Failed(failure) => {
                    write!(f, "{:?} {:?}", failure.cause, failure.retry_after)
                }
            }
        }
        Input::Passed {
            partition,
            epoch,
            lane: of,
            next,
        } => {
            write!(f, "Passed p{partition} e{} {} {next}", epoch.0, lane(*of))
        }
        Input::HeldLoaded(LoadedHeld {
            partition,
            epoch,
            entries,
        }) => {
            write!(f, "Recalled p{partition} e{}: {}", epoch.0, entries.len())
        }
        Input::CasesLoaded(LoadedCases {
            partition,
            epoch,
            cases,
        }) => {
            write!(
                f,
                "Cases p{partition} e{}: {}",
                epoch.0,
                cases.cases().count()
            )
        }
        Input::DeferredLoaded(load) => {
            let read: Vec<_> = load.records.iter().map(|record| record.offset.0).collect();
            let partition = load.partition;
            let compacted = &load.compacted;
            let start = load.log_start;
            write!(
                f,
                "DeferredLoaded p{partition} {read:?}, compacted {compacted:?}, log start {start:?}"
            )
        }
        Input::RetriesScanned(scan) => write!(f, "RetriesScanned {}", scan.records.len()),
        Input::SourceScanned(scan) => write!(f, "SourceScanned {:?}", scan.offsets),
        Input::RecordRead(FoundRecord { at, record }) => {
            write!(f, "Sought {}: {}", delivery(at), record.is_some())
        }
        Input::Restored(RestoredTask {
            partition,
            epoch,
            found,
        }) => {
            // The hash of a trace does not depend on state that its pipeline cannot have.
            let found = format!("{found:?}").replace(" offsets: None,", "");
            let found = found.replace(" has_unordered_retries: false,", "");
            let found = found.replace(", outage: ServerSet(0)", "");
            // `note_restored` logs the finished offsets.
            let (found, _) = found.split_once(", finished: RestoredFinished").unwrap();
            write!(f, "Restored p{partition} e{} {found}", epoch.0)
        }
        Input::Shutdown(reads) => {
            f.write_str("Shutdown ")?;
            reads.iter().try_for_each(|read| write_event(f, read))
        }
        _ => write!(f, "{event:?}"),
    }
}

fn write_action(f: &mut Formatter<'_>, action: &Output) -> fmt::Result {
    match action {
        Output::Handle(started) => {
            let id = delivery(&started.id);
            write!(
                f,
                "Handle {id} attempt {} execution {}",
                started.attempt, started.execution
            )
        }
        Output::Job { call, poll } => write!(f, "Job {} {poll:?}", delivery(&call.id)),
        Output::Verify(asked) => write!(f, "Verify {}", delivery(&asked.id)),
        Output::Transact(transaction) => write_transaction(f, transaction),
        Output::Batch(batch) => {
            let ids: Vec<_> = batch
                .deliveries
                .iter()
                .map(|delivery| delivery.id)
                .collect();
            write!(f, "Batch {} of {ids:?}", batch.id.0)
        }
        _ => write!(f, "{action:?}"),
    }
}

fn write_transaction(f: &mut Formatter<'_>, transaction: &Transaction) -> fmt::Result {
    write!(
        f,
        "Transact #{} probe {:?},",
        transaction.id.0, transaction.probe
    )?;
    for task in &transaction.tasks {
        write!(
            f,
            " p{} e{} seq {} to",
            task.partition, task.epoch.0, task.mark.sequence.0
        )?;
        for (from, offset) in &task.offsets {
            write!(f, " {} {offset}", lane(*from))?;
        }
        f.write_char(';')?;
    }
    transaction
        .writes
        .iter()
        .try_for_each(|write| write!(f, " {:?}", write.target))
}
