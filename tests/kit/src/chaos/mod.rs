//! Chaos with books: several processes on three Kafka nodes, faults as a seed plans them, and the ledger of every record.
//!
//! Two drivers play it: a test in the gate, small, and the soak, large. It owns everything but the nodes, which they start
//! once for many rounds.

pub mod books;
pub mod fates;
pub mod fleet;
pub mod load;
pub mod naive;
mod nodes;
mod round;
mod schedule;
pub mod stage;
mod subject;

pub use round::{Done, Outcome, Round};
pub use schedule::Size;
pub use subject::Subject;
