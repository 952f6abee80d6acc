//! The sending side: a database and Debezium, which `scripts/debezium` runs.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Command;

use redrive_testkit::repository_path;
use tempfile::TempDir;

use super::recipe;
use super::replica::{Layout, Replica, Rows};
use crate::process::eventually;
use crate::script::Script;
use crate::support::Kafka;

pub(super) struct Database {
    /// As `scripts/debezium` names it.
    kind: &'static str,
    port: String,
    _server: Script,
}

impl Database {
    pub(super) fn empty(kind: &'static str) -> Self {
        let mut server = Script::run("debezium", ["serve", kind]);
        let mut port = String::new();
        BufReader::new(server.child.stdout.take().unwrap())
            .read_line(&mut port)
            .unwrap();
        assert!(
            !port.is_empty(),
            "{kind} did not start; was `scripts/setup soak` run?"
        );
        Self {
            kind,
            port: port.trim().to_owned(),
            _server: server,
        }
    }

    /// Each schema file has the procedures `fill` and `change`, and the view `documents`.
    pub(super) fn start(kind: &'static str, schema: &str, rows_per_table: usize) -> Self {
        let database = Self::empty(kind);
        let schema = repository_path(&format!("tests/broker/frameworks/cdc/{schema}"));
        database.query(&fs::read_to_string(schema).unwrap());
        database.query(&format!(
            "CALL {}.fill({rows_per_table})",
            database.namespace()
        ));
        database
    }

    /// Makes one round of changes.
    pub(super) fn change(&self) {
        self.query(&format!("CALL {}.change()", self.namespace()));
    }

    fn namespace(&self) -> &'static str {
        if self.kind == "mysql" {
            "shop"
        } else {
            "public"
        }
    }

    /// Runs SQL, or MongoDB's commands.
    pub(super) fn query(&self, text: &str) -> String {
        let output = Command::new(repository_path("scripts/debezium"))
            .args(["query", self.kind, &self.port, text])
            .output()
            .expect("run scripts/debezium");
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Whether this `FROM` clause yields a row.
    pub(super) fn has(&self, from: &str) -> bool {
        self.query(&format!("SELECT EXISTS (SELECT FROM {from})")) == "t"
    }

    pub(super) fn rows(&self) -> Rows {
        let aggregate = match self.kind {
            "mysql" => "json_objectagg",
            _ => "jsonb_object_agg",
        };
        let rows = self.query(&format!(
            "SELECT {aggregate}(path, body) FROM {}.documents",
            self.namespace()
        ));
        serde_json::from_str(&rows).unwrap()
    }
}

pub(super) struct Connector<'a> {
    database: &'a Database,
    signals: String,
    arguments: Vec<String>,
    process: Script,
    _offsets: TempDir,
}

impl<'a> Connector<'a> {
    /// Starts Debezium with the recipe's settings.
    pub(super) fn start(database: &'a Database, replica: &Replica, layout: Layout) -> Self {
        let mut settings = recipe("Connector settings", "properties");
        if layout == Layout::OneTopic {
            settings += &recipe("Many tables on one topic", "properties");
        }
        Self::with_settings(database, replica, &settings)
    }

    /// `db` at the start of a value stands for the replica's prefix.
    pub(super) fn with_settings(database: &'a Database, replica: &Replica, settings: &str) -> Self {
        let kafka = Kafka::shared();
        let offsets = TempDir::new().unwrap();
        let signals = format!("{}.public.signals", replica.prefix);
        kafka.create(&signals, 1, &[]);
        let settings = settings.replace("=db", &format!("={}", replica.prefix));
        let command = [
            "connect",
            database.kind,
            &database.port,
            offsets.path().to_str().unwrap(),
            kafka.bootstrap(),
        ];
        let arguments: Vec<_> = command
            .into_iter()
            .chain(settings.lines())
            .map(str::to_owned)
            .collect();
        let process = Script::run("debezium", arguments.iter().map(String::as_str));
        Self {
            database,
            signals,
            arguments,
            process,
            _offsets: offsets,
        }
    }

    pub(super) fn kill_and_restart(mut self) -> Self {
        drop(self.process);
        self.process = Script::run("debezium", self.arguments.iter().map(String::as_str));
        self
    }

    /// Starts an incremental snapshot.
    pub(super) fn snapshot(&self, table: &str) {
        self.signal(
            "execute-snapshot",
            &format!(r#"{{"data-collections":["public.{table}"]}}"#),
        );
    }

    /// Waits until the connector has read all changes so far.
    pub(super) fn catch_up(&self) {
        let id = self.signal("log", r#"{"message":"caught up"}"#);
        eventually("Debezium has caught up", || {
            let mut keys = Kafka::shared()
                .read(&self.signals)
                .into_iter()
                .filter_map(|record| record.key);
            keys.any(|key| String::from_utf8_lossy(&key).contains(&id))
        });
    }

    /// Waits until the connector stores its position. It repeats later changes if it is killed
    /// before it does so again.
    pub(super) fn await_stored_offset(&self) {
        let lsn = self.database.query("SELECT pg_current_wal_lsn()");
        // An event's offset confirms only the transaction before its own.
        self.catch_up();
        self.catch_up();
        eventually("Debezium stores its offset", || {
            self.database.has(&format!(
                "pg_replication_slots WHERE confirmed_flush_lsn >= '{lsn}'"
            ))
        });
    }

    fn signal(&self, kind: &str, data: &str) -> String {
        self.database.query(&format!(
            "INSERT INTO signals VALUES (gen_random_uuid(), '{kind}', '{data}') RETURNING id"
        ))
    }
}
