//! Chaos testing: several processes on three Kafka nodes, a seeded fault schedule, and a ledger
//! audit of every record.
//!
//! A broker test runs small rounds and the soak test runs large ones. The caller starts the cluster
//! and reuses it across rounds.

pub mod books;
pub mod drawn;
pub mod fates;
pub mod fleet;
pub mod load;
mod mode;
pub mod naive;
mod network;
mod nodes;
mod round;
mod schedule;
mod sources;
pub mod stage;
mod subject;

pub use mode::{Lossy, Mode};
pub use round::{Done, Outcome, Round};
pub use schedule::Size;
pub use subject::Subject;
