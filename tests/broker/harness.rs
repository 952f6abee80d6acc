//! Support code that only the broker tests use, or that needs the `redrive` library. Shared code is in `crates/redrive-testkit`.

pub(crate) mod authorizer;
pub(crate) mod bank;
pub(crate) mod binary;
pub(crate) mod fail_point_switch;
pub(crate) mod fixture;
pub(crate) mod group;
pub(crate) mod port;
pub(crate) mod process;
pub(crate) mod produce;
pub(crate) mod program;
pub(crate) mod proxy;
pub(crate) mod script;
pub(crate) mod small_disk;
pub(crate) mod stopwatch;
pub(crate) mod topology;
pub(crate) mod transaction_log;
pub(crate) mod watermarks;
