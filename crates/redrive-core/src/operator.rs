//! What operators ask for: control requests, case changes and replays.

pub mod case;
pub mod control;
pub mod replay;
pub mod wording;
