//! Tests that need a real Kafka broker. The test run starts the broker itself.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

use redrive_ledger as ledger;
use redrive_testkit::{
    chaos, cluster, found, handler, kafka as support, probe, random, readback, registry, server,
    size, watching,
};

use harness::{
    bank, binary, fail_point_switch, fixture, group, leaders, port, process, produce, program,
    proxy, rights, small_disk, stopwatch, topology, transaction_log, watermarks,
};

mod harness;

mod acls;
mod admin_api;
mod breaker;
mod bytes_kept;
mod clocks;
mod compat;
mod connections;
mod control;
mod coordinators_move;
mod corrupt;
mod dead_letters;
mod deployed;
mod dev;
mod edition_1;
mod end_to_end;
mod exhausted;
mod expired;
mod fail_points;
mod forget;
mod frameworks;
mod guard;
mod handler_data;
mod hangs;
mod held;
mod inbox;
mod incidents;
mod json;
mod kill_points;
mod killed;
mod lag;
mod lateness;
mod lethal;
mod local_kafka;
mod lost_verdict;
mod masks;
mod memory;
mod monitoring;
mod operating;
mod out_of_order;
mod outages;
mod ownership;
mod page;
mod panics;
mod parked;
mod payloads;
mod positions;
mod protocols;
mod rates;
mod readiness;
mod readme;
mod refused;
mod refused_records;
mod remade;
mod rights_http;
mod routed;
mod run_async;
mod scheduled;
mod size_limits;
mod soak;
mod source_grows;
mod stale;
mod start_offsets;
mod state_moves;
mod static_restart;
mod stranded;
mod tasks_move;
mod templates;
mod tenants;
mod tiers_change;
mod topic_policy;
mod topology_changes;
mod traced;
mod trouble;
mod truncated;
mod try_record;
mod twins;
mod unauthorised;
mod unknown;
mod versions;
mod waiting;
mod watched;
mod zombie;
