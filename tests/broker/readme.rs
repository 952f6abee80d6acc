//! Runs the README's commands and its handler.
//!
//! The gate takes Python's packages from `tests/third-party/frameworks`. The soak installs them as the README does.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::binary::Binary;
use crate::port;
use crate::probe::Probes;
use crate::process::eventually;

const REDRIVE: &str = env!("CARGO_BIN_EXE_redrive");
const VENV: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/third-party/frameworks/.venv"
);

/// The README's code blocks in this language.
pub(crate) fn blocks(language: &str) -> Vec<&'static str> {
    include_str!("../../README.md")
        .split(&format!("```{language}\n"))
        .skip(1)
        .map(|rest| rest.split_once("```").unwrap().0)
        .collect()
}

fn commands_with(text: &str) -> &'static str {
    let found = blocks("sh").into_iter().find(|block| block.contains(text));
    found.unwrap_or_else(|| panic!("the README has no commands with `{text}`"))
}

fn reserve_port() -> (TcpSocket, String) {
    let socket = port::reserve(Ipv4Addr::UNSPECIFIED);
    let port = socket.local_addr().unwrap().port();
    (socket, port.to_string())
}

/// Runs `commands` with the binary under test in place of `cargo install`, and types the README's
/// lines into `redrive dev`.
fn assert_retries_and_replays(commands: &str) {
    let folder = TempDir::new().unwrap();
    let (_reserved, port) = reserve_port();
    symlink(REDRIVE, folder.path().join("redrive")).unwrap();
    let input = folder.path().join("input");
    fs::write(&input, blocks("text")[0]).unwrap();
    let on_free_port = format!("sed -i.old s/8080/{port}/ topology.toml\nredrive test");
    let script = "PATH=$PWD:$PATH\n".to_owned()
        + &commands
            .replace("8080", &port)
            .replace("redrive test", &on_free_port)
            .replace("redrive dev", "redrive dev <../input");

    let output = Command::new("bash")
        .args(["-ec", &script])
        .env("PORT", &port)
        .current_dir(&folder)
        .output()
        .unwrap();

    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    let outcomes = |offset: u32| -> Vec<&str> {
        let origin = format!("orders/0/{offset}  ");
        let lines = stdout.lines().filter_map(|line| line.strip_prefix(&origin));
        lines.filter_map(|line| line.split("  ").next()).collect()
    };
    assert_eq!(outcomes(0), ["output"], "{stdout}");
    assert_eq!(outcomes(1), ["retry", "output"], "{stdout}");
    assert_eq!(outcomes(2), ["dead letter", "output"], "{stdout}");
    assert_eq!(stderr.matches("Web UI: ").count(), 1, "{stderr}");
    assert_eq!(stderr.matches("/#token=").count(), 1, "{stderr}");
    assert!(
        !stderr.contains("simulated"),
        "each failure is printed once: {stderr}"
    );
}

#[test]
fn the_python_commands_retry_one_order_and_replay_another() {
    let commands: String = commands_with("--lang python")
        .replace("python3 -m venv", &format!("ln -s '{VENV}'"))
        .split_inclusive('\n')
        .filter(|line| !line.contains("pip install"))
        .collect();
    assert_retries_and_replays(&commands);
}

#[test]
fn the_handler_stores_a_repeated_order_once_and_rejects_an_invalid_one() {
    let folder = TempDir::new().unwrap();
    let (_reserved, port) = reserve_port();
    let path = |name: &str| folder.path().join(name);
    fs::write(path("app.py"), blocks("python")[0]).unwrap();
    let topology = blocks("toml")[0].replace("8080", &port);
    let same_key = "[pipeline.orders.identity]\noperation-id = { header = 'id' }";
    fs::write(path("topology.toml"), topology + same_key).unwrap();
    let mut uvicorn = Command::new(format!("{VENV}/bin/python"));
    uvicorn
        .args(["-m", "uvicorn", "app:app", "--port", &port])
        .current_dir(&folder)
        .stdout(Stdio::null())
        .stderr(File::create(path("log")).unwrap());
    let _handler = Binary::spawn(&mut uvicorn, None);
    let address = Probes::at(format!("127.0.0.1:{port}").parse().unwrap());
    eventually("the handler listens", || address.ask("/").is_some());

    let next_action = |value: &str| {
        let output = Command::new(REDRIVE)
            .args(["try", "-f", "topology.toml", "--output", "json"])
            .args(["--header", "id=order-1", "--value", value])
            .current_dir(&folder)
            .output()
            .unwrap();
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        report["next"]["action"].clone()
    };
    assert_eq!(next_action(r#"{"id": 1}"#), "commit");
    assert_eq!(next_action(r#"{"id": 1}"#), "commit");
    assert_eq!(next_action(r#"{"id": "one"}"#), "dead-letter");
    let database = rusqlite::Connection::open(path("shop.db")).unwrap();
    let rows = database.query_row("SELECT count(*) FROM orders", [], |row| row.get(0));
    assert_eq!(rows, Ok(1));
}

mod soak {
    use super::{assert_retries_and_replays, commands_with};

    #[test]
    fn the_python_commands_work_as_written() {
        assert_retries_and_replays(commands_with("--lang python"));
    }
}
