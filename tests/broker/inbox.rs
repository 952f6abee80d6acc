//! The inbox example applies each payment once, even if it is killed between its commit and its
//! response, or is called late.

use std::future::pending;
use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::{env, io};

use axum::extract::Request;
use axum::http::Method;
use axum::middleware::{Next, from_fn};
use rdkafka::message::{Header, OwnedHeaders};
use rusqlite::Connection;
use tempfile::TempDir;

use crate::binary::Binary;
use crate::probe::{ProbeResponse, Probes};
use crate::process::eventually;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

#[path = "../../examples/inbox.rs"]
#[allow(dead_code, reason = "the test does not call the example's `main`")]
mod example;

/// The environment variable with the database path. It is set only in the child process.
const DATABASE: &str = "REDRIVE_TEST_DATABASE";
/// Set for a child that applies payments but never responds.
const NO_RESPONSE: &str = "REDRIVE_TEST_MUTE";

#[test]
fn verify_finds_the_effect_after_a_kill_between_commit_and_response() {
    let Some(inbox) = Inbox::or_serve() else {
        return;
    };
    let verify = format!(
        "verify = {{ url = \"{}/{{operation-id}}\", not-applied = 410 }}",
        inbox.url()
    );
    // The restarted service does not respond to payments either, so the receipt must come from
    // `verify`.
    inbox.kill_before_response(
        |draft| draft.http_with(&inbox.url(), "2m", &[&verify]),
        &[NO_RESPONSE],
    );
}

#[test]
fn a_retry_is_deduplicated_after_a_kill_between_commit_and_response() {
    let Some(inbox) = Inbox::or_serve() else {
        return;
    };
    inbox.kill_before_response(|draft| draft.http(&inbox.url()), &[]);
}

#[test]
fn an_older_version_is_fenced_and_a_repeated_call_gets_the_first_response() {
    let Some(inbox) = Inbox::or_serve() else {
        return;
    };
    let _service = inbox.start(&[]);
    eventually("the service responds", || {
        inbox
            .client
            .responds_with("/payments/a", 410, "not applied")
    });
    let first = inbox.pay("a", 10, 1);
    assert_eq!(
        first,
        ProbeResponse {
            status: 200,
            text: "balance 1".to_owned()
        }
    );
    assert_eq!(inbox.pay("c", 12, 20).text, "balance 21");

    assert_eq!(inbox.pay("b", 11, 300).status, 409, "an older version");
    assert_eq!(
        inbox.pay("d", 12, 4_000).status,
        409,
        "another operation of the same version"
    );
    assert!(
        inbox
            .client
            .responds_with("/payments/b", 410, "not applied")
    );
    assert_eq!(inbox.pay("a", 10, 1), first);
    assert_eq!(inbox.balance(), Some(21));
}

/// The service's database and port, which outlive its processes.
struct Inbox {
    folder: TempDir,
    listener: TcpListener,
    client: Probes,
}

impl Inbox {
    /// In the child process, runs the service instead and returns `None`.
    fn or_serve() -> Option<Self> {
        if let Some(file) = env::var_os(DATABASE) {
            serve(file.as_ref());
            return None;
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Probes::at(listener.local_addr().unwrap());
        Some(Self {
            folder: tempfile::tempdir().unwrap(),
            listener,
            client,
        })
    }

    fn kill_before_response(
        &self,
        handler: impl FnOnce(TopologyBuilder) -> TopologyBuilder,
        restart_with: &[&str],
    ) {
        let kafka = Kafka::shared();
        let draft = handler(TopologyBuilder::new(kafka, 1))
            .tiers(&["200ms"])
            .retry("last-tier-repeats", "10")
            .key("identity", "{ operation-id = { header = \"op\" } }")
            .order("version = { header = \"rev\" }\nguard = \"latest\"");
        draft.create(kafka);
        let header = |key, value| Header {
            key,
            value: Some(value),
        };
        let headers = OwnedHeaders::new()
            .insert(header("op", "pay/ü 5%"))
            .insert(header("rev", "1"));
        kafka.produce_with_headers(
            &draft.source_topic(),
            None,
            [(Some(&b"anna"[..]), Some(&b"70"[..]), headers)],
        );
        let service = self.start(&[NO_RESPONSE]);
        let process = Binary::run(&draft.text(kafka), 0);

        eventually("the payment is committed", || self.balance() == Some(70));
        assert_eq!(kafka.read(&draft.output_topic()), [], "no response yet");
        service.kill();
        let _service = self.start(restart_with);

        eventually("the receipt is written", || {
            !kafka.read(&draft.output_topic()).is_empty()
        });
        assert_eq!(process.end().code(), Some(0));
        let receipts: Vec<_> = kafka
            .read(&draft.output_topic())
            .into_iter()
            .map(|found| found.value)
            .collect();
        assert_eq!(receipts, [Some(b"balance 70".to_vec())]);
        assert_eq!(self.balance(), Some(70));
    }

    /// Passes the listener as stdin, so that no other test can take the port during a restart.
    fn start(&self, variables: &[&str]) -> Binary {
        let mut command = crate::program::this_test();
        command
            .env(DATABASE, self.file())
            .envs(variables.iter().map(|name| (name, "1")));
        Binary::spawn(
            command.stdin(OwnedFd::from(self.listener.try_clone().unwrap())),
            None,
        )
    }

    fn pay(&self, operation: &str, version: i64, amount: i64) -> ProbeResponse {
        let headers = format!(
            "Idempotency-Key: {operation}\r\nRedrive-Key: YW5uYQ==\r\nRedrive-Version: {version}\r\n"
        );
        self.client
            .call("POST /payments", &headers, &amount.to_string())
            .expect("an answer")
    }

    /// The balance of the only account, read through a separate connection.
    fn balance(&self) -> Option<i64> {
        let database = Connection::open(self.file()).unwrap();
        database.busy_timeout(BROKER_TIMEOUT).unwrap();
        database
            .query_row("SELECT balance FROM accounts", [], |row| row.get(0))
            .ok()
    }

    fn url(&self) -> String {
        format!("http://{}/payments", self.client.address())
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("inbox.db")
    }
}

#[tokio::main]
async fn serve(file: &Path) {
    let listener = TcpListener::from(io::stdin().as_fd().try_clone_to_owned().unwrap());
    listener.set_nonblocking(true).unwrap();
    let routes =
        example::routes(file)
            .unwrap()
            .layer(from_fn(|request: Request, next: Next| async {
                let mute = request.method() == Method::POST && env::var_os(NO_RESPONSE).is_some();
                let answer = next.run(request).await;
                if mute { pending().await } else { answer }
            }));
    axum::serve(tokio::net::TcpListener::from_std(listener).unwrap(), routes)
        .await
        .unwrap();
}
