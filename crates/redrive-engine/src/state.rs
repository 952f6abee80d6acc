//! The state that each component keeps in a [`Task`](crate::task::Task).
//!
//! These types lie below the task, which embeds them, and so import no component. The components
//! own whatever needs the whole task or the worker.

pub(crate) mod commit;
pub(crate) mod control;
pub(crate) mod dispatch;
pub(crate) mod job_slots;
pub(crate) mod order_change;
pub(crate) mod ordering;
pub(crate) mod source_limit;
pub(crate) mod tier_tally;
