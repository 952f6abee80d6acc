//! What goes wrong with the state of a task.

use tracing::error;

use crate::core::position::{Offset, Partition};
use crate::telemetry::Telemetry;
use crate::telemetry::event::Happening;

/// A held record is not where it was written in the state topic.
#[derive(Clone, Copy, Debug)]
pub struct HeldMissing {
    /// The task.
    pub partition: Partition,
    /// Where its entry stood.
    pub offset: Offset,
}

impl Happening for HeldMissing {
    fn tell(self, t: &Telemetry) {
        let Self { partition, offset } = self;
        error!(
            pipeline = t.pipeline,
            worker = t.worker,
            %partition,
            %offset,
            hint = "if the state topic was cut or made anew, the records that it held are lost: send them to the source again",
            "a held record is not in the state topic any more: the task begins anew with what is there"
        );
    }
}
