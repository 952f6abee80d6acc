//! The progress line, with a handler that responds only once the line has appeared.

use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::sync::Arc;

use tokio::runtime::Runtime;
use tokio::sync::Notify;

use redrive_testkit::server::{Server, answer};

const PROGRESS: &str = "try: running";
const ERASE_LINE: &str = "\x1b[2K";

#[test]
fn a_slow_command_shows_progress_on_a_terminal_and_clears_it_before_its_output() {
    let may_respond = Arc::new(Notify::new());
    let gate = Arc::clone(&may_respond);
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(Server::start(move |_| {
        let gate = Arc::clone(&gate);
        async move {
            gate.notified().await;
            answer(200, &[], b"")
        }
    }));
    let mut file = tempfile::NamedTempFile::new().unwrap();
    write!(
        file,
        "edition = 2\napp = 'shop'\nkafka.bootstrap = ['127.0.0.1:1']\n[pipeline.orders]\nsource = 'orders'\n\
         start = 'earliest'\nhandler.http.url = '{}'\nhandler.http.timeout = '2m'\nretry.tiers = ['5s']",
        server.url
    )
    .unwrap();
    let mut child = Command::new("python3")
        .args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])"])
        .args([env!("CARGO_BIN_EXE_redrive"), "try", "--value", "x", "-f"])
        .arg(file.path())
        .env("TERM", "xterm")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut terminal = child.stdout.take().unwrap();
    let mut screen = Vec::new();
    while !String::from_utf8_lossy(&screen).contains(PROGRESS) {
        let read = terminal.by_ref().take(1).read_to_end(&mut screen).unwrap();
        assert_eq!(read, 1, "{}", String::from_utf8_lossy(&screen));
    }
    may_respond.notify_one();
    terminal.read_to_end(&mut screen).unwrap();
    child.wait().unwrap();
    let screen = String::from_utf8(screen).unwrap();
    let (progress, output) = screen.rsplit_once(ERASE_LINE).unwrap();
    let (_note, progress) = progress.split_once(PROGRESS).unwrap();
    assert!(!progress.contains('\n'), "{screen:?}");
    assert!(!output.contains(PROGRESS), "{screen:?}");
    assert!(output.contains("200"), "{screen:?}");
}
