//! Formats events and actions as trace lines.

use std::fmt::{self, Display, Formatter, Write as _};

use redrive_core::envelope::DeliveryId;
use redrive_core::event::{Action, Event, Transaction};
use redrive_core::outcome::Outcome;
use redrive_core::position::Lane;

pub(crate) fn event(event: &Event) -> impl Display + '_ {
    DisplayWith(move |f: &mut Formatter<'_>| write_event(f, event))
}

pub(crate) fn action(action: &Action) -> impl Display + '_ {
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

fn write_event(f: &mut Formatter<'_>, event: &Event) -> fmt::Result {
    match event {
        Event::Fetched {
            partition,
            epoch,
            lane: from,
            records,
        } => {
            write!(f, "Fetched p{partition} e{} {}:", epoch.0, lane(*from))?;
            records
                .iter()
                .try_for_each(|record| write!(f, " {}", record.offset))
        }
        Event::Handled {
            delivery: id,
            outcome,
        } => {
            write!(f, "Handled {}: ", delivery(id))?;
            match outcome {
                Outcome::Done(outputs) => write!(f, "done, {} outputs", outputs.len()),
                Outcome::Failed(failure) => {
                    write!(f, "{:?} {:?}", failure.cause, failure.retry_after)
                }
            }
        }
        Event::Passed {
            partition,
            epoch,
            lane: of,
            next,
        } => {
            write!(f, "Passed p{partition} e{} {} {next}", epoch.0, lane(*of))
        }
        Event::Recalled {
            partition,
            epoch,
            entries,
        } => {
            write!(f, "Recalled p{partition} e{}: {}", epoch.0, entries.len())
        }
        Event::Cases {
            partition,
            epoch,
            docket,
        } => {
            write!(
                f,
                "Cases p{partition} e{}: {}",
                epoch.0,
                docket.cases().count()
            )
        }
        Event::Sought { at, record } => write!(f, "Sought {}: {}", delivery(at), record.is_some()),
        Event::Assigned(_)
        | Event::Swept { .. }
        | Event::Restored { .. }
        | Event::Revoked(_)
        | Event::Lost(_)
        | Event::End { .. }
        | Event::Stored { .. }
        | Event::Transacted { .. }
        | Event::ReadBack { .. }
        | Event::Absent { .. }
        | Event::Present { .. }
        | Event::Verified { .. }
        | Event::Limits(_)
        | Event::Deleted { .. }
        | Event::Spread(_)
        | Event::Floor(_)
        | Event::Tick
        | Event::Drain => write!(f, "{event:?}"),
    }
}

fn write_action(f: &mut Formatter<'_>, action: &Action) -> fmt::Result {
    match action {
        Action::Handle(started) => {
            let id = delivery(&started.id);
            write!(
                f,
                "Handle {id} attempt {} execution {}",
                started.attempt, started.execution
            )
        }
        Action::Verify(asked) => write!(f, "Verify {}", delivery(&asked.id)),
        Action::Transact(transaction) => write_transaction(f, transaction),
        Action::Restore { .. }
        | Action::Open { .. }
        | Action::FindEnd { .. }
        | Action::Sweep(_)
        | Action::Recall { .. }
        | Action::ReadCases { .. }
        | Action::Seek { .. }
        | Action::BeginAnew { .. }
        | Action::Fetch { .. }
        | Action::ReadBack { .. }
        | Action::GiveBack { .. }
        | Action::Report(_)
        | Action::Stop(_) => write!(f, "{action:?}"),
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
