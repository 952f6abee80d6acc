//! Runs one recorded seed in seven through the released `Processor`, and the others through `Engine`.

use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::policy::Policy;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Partition, WriterId};
use redrive_core::released::finished::apply_metadata;
use redrive_core::released::keys;
use redrive_core::released::policy::{Options, join, split};
use redrive_core::time::Now;
use redrive_core::worker::event::Transaction;
use redrive_core::worker::isolation::IsolationRequest;
use redrive_core::worker::read::{
    CaseLoad, EndLookup, ExpiredKeys, FoundEnd, FoundRecord, HeldLoad, LoadedCases, LoadedHeld,
    RestoredTask, TaskRestore,
};
use redrive_core::worker::status::{MemoryUse, TaskStatus};
use redrive_core::worker::waiting::WaitCounts;
use redrive_engine::released::{Action, Event, Processor};
use redrive_engine::{Committed, Engine, EngineConfig, Input, Output, Router};

use crate::plan::Plan;

pub(super) enum Interface {
    Internal(Box<Engine>),
    Released(Box<Processor>),
}

impl Interface {
    pub(super) fn new(
        plan: &Plan,
        policy: Arc<Policy>,
        options: Options,
        writer: WriterId,
        router: Option<(usize, Router)>,
    ) -> Self {
        // The released types lack these settings.
        let deferral = policy.deferral;
        let jobs = policy.jobs;
        let order = policy.order.clone();
        let tenants = policy.tenants.clone().filter(|_| options.tenants.is_some());
        let default_id = Some(policy.default_id.clone())
            .filter(|id| id.is_content())
            .unwrap_or_else(|| options.default_id.clone().into());
        let (policy, _) = split(Arc::unwrap_or_clone(policy));
        match router.or(plan.features.routes.then(routing)) {
            None if plan.may_use_processor() => Self::Released(
                Processor::with_options(Arc::new(policy), options, writer, writer.0).into(),
            ),
            routing => Self::Internal(
                Engine::new(
                    EngineConfig::new(Arc::new(Policy {
                        default_id,
                        deferral,
                        tenants,
                        sources: plan.policy.sources.clone(),
                        consumer: plan.policy.consumer.clone(),
                        jobs,
                        order,
                        ..join(policy, options)
                    })),
                    routing,
                    writer,
                    writer.0,
                )
                .into(),
            ),
        }
    }

    pub(super) fn handle(&mut self, input: Input, now: Now) {
        let processor = match self {
            Self::Internal(engine) => return engine.handle(input, now),
            Self::Released(processor) => processor,
        };
        match input {
            Input::Handled(outcomes) if outcomes.len() > 1 => {
                processor.handle_outcomes(keys::<_, _, _, Vec<_>>(outcomes), now)
            }
            Input::BatchEnded(result) => processor.handle_batch(result.into(), now),
            Input::TopicRecreated => processor.handle_topic_recreated(),
            Input::Shutdown(reads) if !reads.is_empty() => {
                let reads = reads
                    .into_iter()
                    .map(|read| event_of(read, processor))
                    .collect();
                processor.handle_shutdown(reads, now);
            }
            input => {
                let event = event_of(input, processor);
                processor.handle(event, now);
            }
        }
    }

    pub(super) fn poll(&mut self) -> Option<Output> {
        match self {
            Self::Internal(engine) => engine.poll(),
            Self::Released(processor) => processor
                .poll_action()
                .map(|action| output_of(action, processor))
                .or_else(|| {
                    processor
                        .poll_batch()
                        .map(|batch| Output::Batch(batch.into()))
                })
                .or_else(|| processor.poll_restart().map(Output::Restart)),
        }
    }

    pub(super) fn poll_timeout(&self, now: Now) -> Option<Duration> {
        match self {
            Self::Internal(engine) => engine.poll_timeout(now),
            Self::Released(processor) => processor.poll_timeout(now),
        }
    }

    pub(super) fn isolation_request(&self) -> IsolationRequest {
        match self {
            Self::Internal(engine) => engine.isolation_request(),
            Self::Released(processor) => processor.stance(),
        }
    }

    pub(super) fn memory_use(&self) -> MemoryUse {
        match self {
            Self::Internal(engine) => engine.memory_use(),
            Self::Released(processor) => processor.memory_use(),
        }
    }

    pub(super) fn task_status(&mut self, partition: Partition, now: Now) -> Option<TaskStatus> {
        let Self::Internal(engine) = self else {
            return None;
        };
        let mut tasks = engine.stats(now).tasks.into_iter();
        tasks.find_map(|(of, status)| (of == partition).then_some(status))
    }

    pub(super) fn waiting(&mut self, now: Now) -> Option<WaitCounts> {
        match self {
            Self::Internal(engine) => Some(engine.stats(now).waiting),
            Self::Released(_) => None,
        }
    }

    pub(super) fn has_tasks(&self) -> bool {
        match self {
            Self::Internal(engine) => engine.tasks().next().is_some(),
            Self::Released(processor) => processor.tasks().next().is_some(),
        }
    }
}

/// Also makes the calls that precede the event.
fn event_of(input: Input, processor: &mut Processor) -> Event {
    match input {
        Input::Restored(RestoredTask {
            partition,
            epoch,
            mut found,
        }) => {
            let finished = std::mem::take(&mut found.finished);
            processor.handle_finished_offsets(partition, epoch, finished.into());
            Event::Restored {
                partition,
                epoch,
                found: Box::new((*found).into()),
            }
        }
        Input::Fetched {
            partition,
            epoch,
            lane,
            records,
            filtered,
        } => {
            processor.handle_filtered_offsets(partition, epoch, lane.into(), filtered);
            Event::Fetched {
                partition,
                epoch,
                lane: lane.into(),
                records,
            }
        }
        Input::Handled(mut outcomes) => {
            let (delivery, outcome) = outcomes.remove(0);
            Event::Handled {
                delivery: delivery.into(),
                outcome,
            }
        }
        Input::Limits(limits, _) => Event::Limits(limits),
        Input::Shutdown(_) => Event::Drain,
        Input::BatchEnded(_) | Input::TopicRecreated => unreachable!("it has its own method"),
        Input::ExecutionExcluded(_) | Input::VerificationExcluded(_) => {
            unreachable!("the simulation has no codec")
        }
        Input::SourcePartitions { .. } => unreachable!("the released interface limits no source"),
        Input::Assigned(value) => Event::Assigned(value),
        Input::Revoked(value) => Event::Revoked(value),
        Input::Lost(value) => Event::Lost(value),
        Input::Passed {
            partition,
            epoch,
            lane,
            next,
        } => Event::Passed {
            partition,
            epoch,
            lane: lane.into(),
            next,
        },
        Input::Deleted {
            partition,
            epoch,
            lane,
            offsets,
        } => Event::Deleted {
            partition,
            epoch,
            lane: lane.into(),
            offsets,
        },
        Input::TopicDeleted { lane } => Event::Absent { lane: lane.into() },
        Input::TopicAvailable { lane } => Event::Present { lane: lane.into() },
        Input::EndOffset(FoundEnd {
            partition,
            epoch,
            lane,
            end,
        }) => Event::End {
            partition,
            epoch,
            lane: lane.into(),
            end,
        },
        Input::HeldLoaded(LoadedHeld {
            partition,
            epoch,
            entries,
        }) => Event::Recalled {
            partition,
            epoch,
            entries,
        },
        Input::CasesLoaded(LoadedCases {
            partition,
            epoch,
            cases: docket,
        }) => Event::Cases {
            partition,
            epoch,
            docket,
        },
        Input::RecordRead(FoundRecord { at, record }) => Event::Sought {
            at: at.into(),
            record,
        },
        Input::Stored {
            transaction,
            offsets,
        } => Event::Stored {
            transaction,
            offsets,
        },
        Input::ExpiryScanned(ExpiredKeys {
            partition,
            epoch,
            found,
        }) => Event::Swept {
            partition,
            epoch,
            found,
        },
        Input::Verified { delivery, finding } => Event::Verified {
            delivery: delivery.into(),
            finding,
        },
        Input::PartitionCounts(value) => Event::Spread(value),
        Input::Isolation(value) => Event::Floor(value),
        Input::Transacted {
            transaction,
            result,
        } => Event::Transacted {
            transaction,
            result: result.into(),
        },
        Input::ReadBack { transaction, marks } => Event::ReadBack {
            transaction,
            marks: marks
                .into_iter()
                .map(|(task, mark)| (task, mark.map(Into::into)))
                .collect(),
        },
        Input::LostUncopied { .. } => unreachable!("no action deletes uncopied records"),
        Input::JobAnswered { .. } => unreachable!("no action opens a job"),
        Input::SourceScanned(_) => unreachable!("no action scans the source"),
        Input::DeferredLoaded(_) | Input::TenantLimits(_) => unreachable!("no tenants"),
        Input::Tick => Event::Tick,
    }
}

fn output_of(action: Action, processor: &Processor) -> Output {
    match action {
        Action::Transact(transaction) => {
            let mut transaction = Transaction::from(*transaction);
            let metadata = processor.offset_metadata();
            for task in &mut transaction.tasks {
                apply_metadata(&metadata, task);
            }
            Output::Transact(Box::new(transaction))
        }
        Action::Restore { partition, epoch } => Output::Restore(TaskRestore { partition, epoch }),
        Action::Open {
            partition,
            epoch,
            lanes,
        } => Output::Open {
            partition,
            epoch,
            lanes: keys(lanes),
        },
        Action::FindEnd {
            lane,
            partition,
            epoch,
        } => Output::FindEnd(EndLookup {
            lane: lane.into(),
            partition,
            epoch,
        }),
        Action::Fetch {
            partition,
            epoch,
            lane,
            most,
        } => Output::Fetch {
            partition,
            epoch,
            lane: lane.into(),
            most,
        },
        Action::Recall {
            partition,
            epoch,
            offsets,
        } => Output::LoadHeld(HeldLoad {
            partition,
            epoch,
            offsets,
        }),
        Action::ReadCases { partition, epoch } => Output::LoadCases(CaseLoad { partition, epoch }),
        Action::Seek {
            partition,
            epoch,
            lane,
            offset,
        } => Output::ReadRecord(DeliveryId {
            partition,
            epoch,
            lane: lane.into(),
            offset,
        }),
        Action::BeginAnew {
            partition,
            epoch,
            missing,
        } => Output::HeldMissing {
            partition,
            epoch,
            missing,
        },
        Action::Sweep(value) => Output::ScanExpiry(Box::new((*value).into())),
        Action::Handle(value) => Output::Handle(value.into()),
        Action::Verify(value) => Output::Verify(value.into()),
        Action::ReadBack {
            transaction,
            partitions,
        } => Output::ReadBack {
            transaction,
            partitions,
        },
        Action::GiveBack { partition, epoch } => Output::Release { partition, epoch },
        Action::Report(value) => match value.try_into() {
            Ok(report) => Output::Report(report),
            Err(counts) => Output::Committed(Committed {
                counts,
                ..Committed::default()
            }),
        },
        Action::Stop(value) => Output::Stop(value.into()),
    }
}

/// Routes records to two servers, which also splits the records of a key.
fn routing() -> (usize, redrive_engine::Router) {
    (
        2,
        Box::new(|record| usize::from(record.origin.offset.0 % 4 > 0)),
    )
}
