//! Compares the lag that redrive reports with what the tests produced.
#![allow(
    clippy::as_conversions,
    reason = "counts and milliseconds are far below where a float loses digits"
)]

mod log_model;
mod lost_broker;
mod observed;
mod served;
mod stub;

mod after_kills;
mod at_rest;
mod cost;
mod soak;
mod under_load;
mod with_workers;
