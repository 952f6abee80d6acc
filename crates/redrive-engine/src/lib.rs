//! The state machine that decides the fate of every record. It has no clock, IO or threads.
//!
//! [`Engine`] receives each [`Input`] with the current time, and emits [`Output`]s. So a whole
//! cluster of workers can run in a seeded simulation.
//!
//! # The path of a record
//!
//! | step | module | what happens |
//! |---|---|---|
//! | fetch | `intake` | The record is buffered in its lane until it is due. |
//! | decode | `intake` | Its headers, key and version are read. A bad record is a dead letter. |
//! | admit | `ordering` | It enters the window, waits for its key and passes the guard. |
//! | dispatch | `dispatch` | The handler is called, within the rate and concurrency limits. |
//! | complete | `dispatch`, `ordering` | The outcome decides its fate: the record is *settled*. |
//! | commit | `commit` | One transaction writes the fate and commits the offset. |
//!
//! `assignment` adds and removes tasks, `restore` starts them, `control` applies operator requests,
//! and `outbox` collects outputs and timers.
//!
//! A component with per-task state has one field in `Task`, whose type is in `state`. A function
//! receives the `Task` if it coordinates several parts of it, and otherwise those parts. A component
//! calls only those after it in this list, and returns anything else to the engine: `assignment`,
//! `restore`, `intake`, `commit`, `control`, `ordering`, `dispatch`. The shared modules, such as
//! `task` and `delivery`, import no component, and also depend on each other in one direction.

mod assignment;
mod backpressure;
mod call;
mod case_writer;
mod commit;
mod commit_queue;
mod context;
mod control;
mod deferral;
mod delivery;
mod dispatch;
mod engine;
mod failure;
mod input;
mod intake;
mod invariant;
mod lane;
mod memory;
mod ordering;
mod outbox;
mod output;
mod prefix;
mod restore;
mod returns;
mod state;
mod task;
mod tasks;
mod window;
mod write;

pub use context::EngineConfig;
pub use delivery::{Disposition, WaitsFor};
pub use dispatch::destination::Router;
pub use engine::Engine;
pub use input::Input;
pub use output::{Committed, Output, SourceWait};
