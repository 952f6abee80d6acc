//! A real schema registry for tests. The stub is in `redrive-registry-testkit`.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::run;

/// Apicurio Registry, used through its Confluent-compatible API. It exits with the test run.
#[derive(Debug)]
pub struct RealRegistry {
    pub url: String,
}

impl RealRegistry {
    /// The registry that the tests of a run share.
    pub fn shared() -> Self {
        let url = run::server("registry", || {
            // The script stops the registry when its stdin closes.
            let until_the_end = "while kill -0 \"$1\"; do sleep 1; done 2>/dev/null | \"$0\" run";
            #[expect(clippy::zombie_processes, reason = "it outlives this process")]
            let mut shell = Command::new("sh")
                .args(["-c", until_the_end])
                .arg(crate::repository_path("scripts/registry"))
                .arg(run::owner())
                .process_group(0)
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            let url = BufReader::new(shell.stdout.take().unwrap()).lines().next();
            url.unwrap_or_else(|| panic!("scripts/registry has not started it"))
                .unwrap()
        });
        Self { url }
    }

    /// Registers a schema and returns its id.
    pub fn register(
        &self,
        subject: &str,
        kind: &str,
        schema: &str,
        references: &[(&str, &str)],
    ) -> u32 {
        let references = references
            .iter()
            .map(|(name, subject)| json!({ "name": name, "subject": subject, "version": 1 }));
        let body = json!({ "schemaType": kind, "schema": schema, "references": references.collect::<Vec<_>>() });
        let answer = self.call(
            "POST",
            &format!("/subjects/{subject}/versions"),
            &body.to_string(),
        );
        answer
            .get("id")
            .and_then(Value::as_u64)
            .unwrap_or_else(|| panic!("{answer}"))
            .try_into()
            .unwrap()
    }

    pub fn call(&self, method: &str, path: &str, body: &str) -> Value {
        let (host, base) = self
            .url
            .trim_start_matches("http://")
            .split_once('/')
            .unwrap();
        let mut stream = TcpStream::connect(host).unwrap();
        let mut answer = String::new();
        let kind = "Content-Type: application/vnd.schemaregistry.v1+json";
        let head = format!(
            "{method} /{base}{path} HTTP/1.0\r\nHost: {host}\r\n{kind}\r\nContent-Length: {}",
            body.len()
        );
        stream
            .write_all(format!("{head}\r\n\r\n{body}").as_bytes())
            .unwrap();
        stream.read_to_string(&mut answer).unwrap();
        answer
            .split_once("\r\n\r\n")
            .and_then(|(_, body)| body.parse().ok())
            .unwrap_or_else(|| panic!("{answer}"))
    }
}
