//! What operators ask for: control requests and case changes.

pub mod case;
pub mod control;
pub mod wording;
