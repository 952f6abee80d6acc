//! Runs the commands of one role with a given set of ACLs.

use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions};
use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;

use crate::authorizer::{LOGIN, acls_of, grant, locked_broker};
use crate::binary::Binary;
use crate::control::redrive;
use crate::group::set_session_timeout;
use crate::process::eventually;
use crate::support::Kafka;
use std::time::Duration;

/// The first thing that did not work.
pub(super) type Symptom = String;

/// What redrive prints for an ACL that it knows to be missing.
pub(super) const HINT: &str = "`redrive acls` lists the required ACLs";
/// Starts the symptom of a check that redrive skips without a message.
pub(super) const SKIPPED: &str = "skipped: ";

/// The rule that makes the record `broken` a dead letter.
const BROKEN: &str = "{ key-prefix = 'broken', class = 'permanent', reason = 'broken' },";

/// An app with every feature that changes its ACLs: a tier outside the app's prefix, another
/// group's start offsets, and KIP-848.
pub(super) struct Trial {
    kafka: &'static Kafka,
    role: &'static str,
    app: String,
    /// The keys that name the topics which the pipeline reads.
    source_keys: String,
    password: tempfile::NamedTempFile,
}

impl Trial {
    /// Grants the role's user the ACLs for which `keeps` is true, and creates the user's topics.
    pub(super) fn new(role: &'static str, keeps: impl Fn(usize) -> bool) -> Self {
        Self::reading("source = 'APP-in'", role, keeps)
    }

    /// Like [`Self::new`], with a glob for the topic `-in`, and the topic `-named`.
    pub(super) fn with_sources(role: &'static str, keeps: impl Fn(usize) -> bool) -> Self {
        let keys = "sources = ['APP-in*', 'APP-named']\ntopics.partitions = 1";
        let trial = Self::reading(keys, role, keeps);
        trial.kafka.create(&trial.topic("-named"), 1, &[]);
        trial
    }

    fn reading(source_keys: &str, role: &'static str, keeps: impl Fn(usize) -> bool) -> Self {
        let kafka = locked_broker();
        // The last letter keeps one name from being a prefix of another.
        let app = kafka.name("acl") + "x";
        let trial = Self {
            kafka,
            role,
            source_keys: source_keys.replace("APP", &app),
            app,
            password: tempfile::NamedTempFile::new().unwrap(),
        };
        std::fs::write(&trial.password, "right").unwrap();
        for (_, acl) in trial.acls().iter().enumerate().filter(|(at, _)| keeps(*at)) {
            grant(kafka, role, acl);
        }
        set_session_timeout(kafka, &trial.topic(".p"), Duration::from_secs(300));
        // These follow the ACLs in the metadata log, so the broker has the ACLs once it has them.
        kafka.create(&trial.topic("-in"), 1, &[]);
        kafka.create(&trial.topic("-out"), 1, &[]);
        let mut start = TopicPartitionList::new();
        start
            .add_partition_offset(&trial.topic("-in"), 0, Offset::Offset(0))
            .unwrap();
        let old = kafka.group_client(&trial.topic("-old"));
        eventually("the start group has an offset", || {
            old.commit(&start, CommitMode::Sync).is_ok()
        });
        trial
    }

    pub(super) fn acls(&self) -> Vec<Value> {
        acls_of(&self.text(self.role), self.role)
    }

    /// The broker's log lines about requests of this app that it has denied.
    pub(super) fn denials(&self) -> Vec<String> {
        let log = self.kafka.log();
        let is_denial = |line: &&str| line.contains(" is Denied ") && line.contains(&self.app);
        log.lines().filter(is_denial).map(str::to_owned).collect()
    }

    pub(super) fn exercise(&self) -> Result<(), Symptom> {
        if self.role == "provisioner" {
            return self.provision();
        }
        succeeds(&self.text("admin"), "topics apply").unwrap();
        if self.role == "worker" {
            self.process(&self.text("worker"))?;
            self.checks_the_session_timeout()?;
            self.resume(&self.text("worker"))?;
            self.follow_growth(&self.text("worker"))
        } else {
            self.process(&self.text("admin")).unwrap();
            self.operate()
        }
    }

    /// The topology with the login of `user`.
    pub(super) fn text(&self, user: &str) -> String {
        let app = &self.app;
        let bootstrap = self.kafka.bootstrap();
        let login = LOGIN
            .map(|(name, value)| format!("'{name}' = '{value}'\n"))
            .concat();
        let password = self.password.path().display();
        let source_keys = &self.source_keys;
        format!(
            "edition = 2
            app = '{app}'
            http = {{ listen = '127.0.0.1:0', admin-listen = 'off' }}
            [kafka]
            bootstrap = '{bootstrap}'
            protocol = 'consumer'
            [kafka.properties]
            {login}
            'sasl.username' = '{user}'
            'sasl.password' = {{ file = '{password}' }}
            [pipeline.p]
            {source_keys}
            start = {{ group = '{app}-old' }}
            output = '{app}-out'
            handler.passthrough.fail = [
                {BROKEN}
                {{ key-prefix = 'flaky', attempts = 1, class = 'transient', reason = 'flaky' }},
            ]
            order = 'none'
            retry.tiers = ['100ms', '1h']
            topics.names.'retry.100ms' = '{app}-retry'
            workers.transaction-timeout = '4m'"
        )
    }

    fn provision(&self) -> Result<(), Symptom> {
        let text = self.text(self.role);
        let source = self.topic("-in");
        let created = succeeds(&text, "topics apply")?;
        if created.contains("not checked") {
            return Err(format!("{SKIPPED}{created}"));
        }

        let admin: AdminClient<_> = self.kafka.config().create().unwrap();
        let grown = NewPartitions::new(&source, 2);
        let options = AdminOptions::new();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime
            .block_on(admin.create_partitions([&grown], &options))
            .unwrap();
        self.kafka.alter(&source, "max.message.bytes", "2000000");
        let applied = succeeds(&text, "topics apply")?;
        assert!(applied.contains("7 to grow, 5 to raise"), "{applied}");

        let plan = succeeds(&text.replace(", '1h'", ""), "topics plan")?;
        assert!(plan.contains("no pending records"), "{plan}");
        succeeds(&text, "canary --prepare")?;
        self.checks_the_session_timeout()
    }

    /// Runs a worker until there is an output, a retried output and a dead letter.
    pub(super) fn process(&self, text: &str) -> Result<(), Symptom> {
        let keys = ["fine", "flaky", "broken"].map(|key| (Some(key.as_bytes()), Some(&b"{}"[..])));
        self.kafka.produce(&self.topic("-in"), None, &keys);
        let (mut process, log) = Binary::run_captured(text, 0);
        let awaited = format!(
            "the records of {} have their fates, or an ACL is missed",
            self.app
        );
        eventually(&awaited, || {
            !process.is_running()
                || log.contents().contains(HINT)
                || (self.count("-out"), self.count(".p.dlq")) == (2, 1)
        });
        if !process.is_running() || log.contents().contains(HINT) {
            return Err(log.contents());
        }
        assert_eq!(process.end().code(), Some(0));
        Ok(())
    }

    /// Kills a worker after an output, and runs another, which checks that transaction.
    pub(super) fn resume(&self, text: &str) -> Result<(), Symptom> {
        // A static member of this protocol replaces a killed one at once.
        let text = text.replace("'consumer'", "'classic'") + "\nworkers.session-timeout = '5m'";
        let handle_one = || {
            let outputs = self.count("-out");
            let record = (Some(&b"later"[..]), Some(&b"{}"[..]));
            self.kafka.produce(&self.topic("-in"), None, &[record]);
            eventually("the worker resumes", || self.count("-out") > outputs);
        };
        let killed = Binary::run(&text, 0);
        // A commit without records can follow the first one, to reset the count of starts.
        handle_one();
        handle_one();
        killed.kill();
        let (process, log) = Binary::run_captured(&text, 0);
        handle_one();
        assert_eq!(process.end().code(), Some(0));
        let log = log.contents();
        if log.contains(HINT) { Err(log) } else { Ok(()) }
    }

    /// Runs a worker on a source that has gained a partition. With `sources`, no topic of redrive grows.
    fn follow_growth(&self, text: &str) -> Result<(), Symptom> {
        if self.source_keys.starts_with("sources") {
            return Ok(());
        }
        self.kafka.grow(&self.topic("-in"), 2);
        // The same member, for the reason that `resume` has.
        let text = text.replace("'consumer'", "'classic'") + "\nworkers.session-timeout = '5m'";
        let (process, log) = Binary::run_captured_with(&text, 0, "info", &[]);
        eventually("a round has ended, or the worker misses an ACL", || {
            let log = log.contents();
            log.contains("the producers of")
                || log.contains("the growth has finished")
                || log.contains(HINT)
        });
        assert_eq!(process.end().code(), Some(0));
        let log = log.contents();
        if log.contains(HINT) { Err(log) } else { Ok(()) }
    }

    fn operate(&self) -> Result<(), Symptom> {
        let text = self.text(self.role);
        let source = self.topic("-in");
        let _worker = Binary::run(&self.text("admin").replace(BROKEN, ""), 0);
        for command in [
            "dlq ls",
            "pending ls",
            &format!("trace {source}/0/1"),
            "pause --yes",
            "resume --yes",
            &format!("dlq claim {source}/0/2 --yes"),
            &format!("dlq replay {source}/0/2 --ticket OPS-1 --yes"),
            "dlq jobs ls",
            &format!("resend --origin {source}/0/0-1 --ticket OPS-2"),
            "status",
        ] {
            succeeds(&text, command)?;
        }
        assert_eq!(self.count("-out"), 3, "the dead letter is recovered");
        let lag: Value = serde_json::from_str(&succeeds(&text, "lag --output json")?).unwrap();
        let mut lanes = lag["pipelines"][0]["lanes"].as_array().unwrap().iter();
        match lanes.find(|lane| lane["retention_seconds"].is_null()) {
            Some(lane) => Err(format!("{SKIPPED}the retention of {}", lane["topic"])),
            None => Ok(()),
        }
    }

    /// The group's session timeout is 5 minutes. `run` makes the same check as this command.
    fn checks_the_session_timeout(&self) -> Result<(), Symptom> {
        let text = self.text(self.role).replace("'4m'", "'8m'");
        let plan = succeeds(&text, "topics plan")?;
        let is_checked = plan.contains("`consumer.session.timeout.ms`");
        is_checked
            .then_some(())
            .ok_or(format!("{SKIPPED}the session timeout"))
    }

    pub(super) fn topic(&self, suffix: &str) -> String {
        format!("{}{suffix}", self.app)
    }

    pub(super) fn count(&self, suffix: &str) -> usize {
        self.kafka.count(&self.topic(suffix))
    }
}

/// Returns the output of a command that exits with 0 and misses no ACL.
pub(super) fn succeeds(text: &str, command: &str) -> Result<String, Symptom> {
    let (code, stdout, stderr) = redrive(text, &command.split(' ').collect::<Vec<_>>());
    let all = format!("redrive {command}: {code:?}\n{stdout}{stderr}");
    if code == Some(0) && !all.contains(HINT) && !all.contains("authorization failed") {
        Ok(stdout)
    } else {
        Err(all)
    }
}
