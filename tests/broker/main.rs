//! Tests that need a real Kafka broker. The test run starts the broker itself.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

use redrive_ledger as ledger;
use redrive_testkit::{
    chaos, cluster, found, handler, kafka as support, leaders, probe, random, readback, registry,
    server, size, watching,
};

use harness::{
    authorizer, bank, binary, fail_point_switch, fixture, group, port, process, produce, program,
    proxy, script, small_disk, stopwatch, topology, transaction_log, watermarks,
};

mod harness;

mod acls;
mod admin_api;
mod admin_authorization;
mod blocked_keys;
mod breaker;
mod clocks;
mod connections;
mod control;
mod coordinators_move;
mod corrupt_batch;
mod dead_letter_bytes;
mod dead_letters;
mod deployed;
mod dev;
mod due_times;
mod duplicate_instance;
mod empty_metadata;
mod end_to_end;
mod exhausted_retries;
mod expired_offsets;
mod fail_points;
mod failover;
mod fatal_errors;
mod forget_after;
mod frameworks;
mod guard;
mod handler_data;
mod held;
mod hung_client;
mod inbox;
mod incidents;
mod json;
mod kill_points;
mod lag;
mod lateness;
mod leaks;
mod ledger_watch;
mod list_pages;
mod live_changes;
mod local_kafka;
mod long_jobs;
mod lost_records;
mod many_pipelines;
mod masks;
mod memory;
mod missing_acls;
mod monitoring;
mod offset_resets;
mod operator_commands;
mod out_of_order;
mod outages;
mod ownership;
mod page;
mod panics;
mod parked;
mod payloads;
mod poison_pills;
mod positions;
mod protocols;
mod random_kills;
mod rates;
mod readiness;
mod readme;
mod rebalances;
mod recreated_source;
mod rejected_login;
mod rejected_records;
mod retention;
mod routing;
mod run_async;
mod scenarios;
mod size_limits;
mod soak;
mod source_grows;
mod sources;
mod stale_positions;
mod start_offsets;
mod static_restart;
mod stopped_keys;
mod strict_order;
mod templates;
mod tenants;
mod tenants_cancel;
mod tenants_loss;
mod tiers_change;
mod topic_policy;
mod topics_grow;
mod topology_changes;
mod torn_transactions;
mod trace_context;
mod try_record;
mod unknown_commit;
mod unknown_outcomes;
mod upgrade_settings;
mod versions;
mod waiting_records;
mod zombie;
