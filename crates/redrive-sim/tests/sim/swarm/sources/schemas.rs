//! Outages of the schema of one source topic, as the runtime passes them to the engine.

use redrive_core::config::policy::OrderKey;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::position::Lane;
use redrive_engine::Input;

use crate::coverage::Situation;
use crate::lineage;
use crate::random::mix;
use crate::world::{Faults, World};

impl World {
    /// The schema is missing in a third of the periods of 10 s.
    pub(crate) fn withhold_schema(&mut self, slot: usize, input: &mut Input) {
        let policy = &self.plan.policy;
        let machine = self.slots[slot].machine.as_ref();
        let can_defer = policy.sources.is_some()
            && policy.consumer.is_none()
            && !matches!(policy.order.key, OrderKey::Value(_))
            && machine.is_some_and(|machine| machine.process_policy.tenants.is_none());
        let is_missing = self.faults == Faults::Strike
            && !self.plan.is_calm()
            && mix(self.plan.seed ^ (self.now.as_secs() / 10)).is_multiple_of(3);
        if !can_defer || !is_missing {
            return;
        }
        let (records, filtered) = match input {
            Input::Fetched {
                lane: Lane::Source,
                records,
                filtered,
                ..
            } => (records, &*filtered),
            Input::DeferredLoaded(load) => (&mut load.records, &load.filtered),
            _ => return,
        };
        for record in records {
            if lineage::text(&record.headers, "redrive-origin-topic") == Some("db.0")
                && record.value.is_some()
                && !filtered.contains(&record.offset)
            {
                record.decoded = Some(Box::new(Err(DecodeError::NotYet)));
                self.reached.insert(Situation::Swarm("schema awaited"));
            }
        }
    }
}
