//! Proofs that need a real Kafka, which the run starts itself.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

use redrive_ledger as ledger;

use redrive_testkit::found;
use redrive_testkit::kafka as support;

#[path = "../support/bank.rs"]
mod bank;
#[path = "../support/binary.rs"]
mod binary;
#[path = "../soak/chaos/mod.rs"]
mod chaos;
#[path = "../support/cluster.rs"]
mod cluster;
#[path = "../support/ends.rs"]
mod ends;
#[path = "../support/group.rs"]
mod group;
#[path = "../support/handler.rs"]
mod handler;
#[path = "../support/leaders.rs"]
mod leaders;
#[path = "../support/payments.rs"]
mod payments;
#[path = "../support/probe.rs"]
mod probe;
#[path = "../support/process.rs"]
mod process;
#[path = "../support/produce.rs"]
mod produce;
#[path = "../support/program.rs"]
mod program;
#[path = "../support/proxy.rs"]
mod proxy;
#[allow(
    dead_code,
    clippy::as_conversions,
    reason = "made for the simulation, which uses all of it"
)]
#[path = "../sim/tests/sim/random.rs"]
mod random;
#[path = "../support/readback.rs"]
mod readback;
#[path = "../support/registry.rs"]
mod registry;
#[path = "../support/rights.rs"]
mod rights;
#[path = "../support/scene.rs"]
mod scene;
#[allow(
    dead_code,
    reason = "made for the tests of the HTTP handler, which use all of it"
)]
#[path = "../it/handlers/server.rs"]
mod server;
#[path = "../support/size.rs"]
mod size;
#[path = "../support/small_disk.rs"]
mod small_disk;
#[path = "../support/stopwatch.rs"]
mod stopwatch;
#[path = "../support/topology.rs"]
mod topology;
#[path = "../support/watching.rs"]
mod watching;
#[path = "../support/watermarks.rs"]
mod watermarks;

mod bench;
mod breaker;
mod bytes_kept;
mod clocks;
#[path = "../compat/online.rs"]
mod compat;
mod control;
mod coordinators_move;
mod corrupt;
mod dead_letters;
mod deployed;
mod end_to_end;
mod exhausted;
mod expired;
mod fail_points;
mod forget;
mod frameworks;
mod guard;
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
mod local_cluster;
mod local_kafka;
mod lost_verdict;
mod masks;
mod monitoring;
mod operating;
mod outages;
mod page;
mod panics;
mod parked;
mod payloads;
mod positions;
mod protocols;
mod rates;
mod refused;
mod refused_records;
mod remade;
mod rights_http;
mod scheduled;
mod size_limits;
mod source_grows;
mod stale;
mod start_offsets;
mod state_moves;
mod static_restart;
mod stranded;
mod tasks_move;
mod tiers_change;
mod traced;
mod trouble;
mod truncated;
mod twins;
mod unauthorised;
mod under_chaos;
mod unknown;
mod versions;
mod waiting;
mod watched;
mod zombie;
