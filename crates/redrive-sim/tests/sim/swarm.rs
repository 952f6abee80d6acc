//! Runs and checks the plans of [`redrive_sim::swarm`].

pub(crate) mod actions;
pub(crate) mod change;
pub(crate) mod comparison;
pub(crate) mod completeness;
pub(crate) mod consumer;
pub(crate) mod interruption;
pub(crate) mod jobs;
mod seeds;
pub(crate) mod sources;
pub(crate) mod tenants;

pub(crate) use redrive_sim::swarm::{FIRST_SEED, SHORT_RETENTION};
