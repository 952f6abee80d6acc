//! The login of the admin port: the generated token, and streams whose token is removed.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Child;

use redrive_testkit::probe::Probes;
use redrive_testkit::size::wait_timeout;
use tempfile::TempDir;

use crate::cli::{ended, redrive};

/// A `redrive page` process without a broker. It logs everything.
struct Page {
    process: Child,
    admin: Probes,
    folder: TempDir,
}

impl Page {
    /// `tokens` is the content of its tokens file, if it has one.
    fn start(tokens: Option<&str>) -> Self {
        let folder = TempDir::new().unwrap();
        let admin = Probes::on_free_port();
        let unused = Probes::on_free_port();
        let login = tokens.map_or("", |tokens| {
            fs::write(folder.path().join("tokens.toml"), tokens).unwrap();
            "http.tokens-file = 'tokens.toml'"
        });
        let topology = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['{unused}']\n{login}\n\
             http.listen = '127.0.0.1:0'\nhttp.admin-listen = '{admin}'\n\
             [pipeline.p]\nsource = 'in'\nstart = 'earliest'\nretry.tiers = ['5s']\n\
             handler.http.url = 'http://{unused}'",
            admin = admin.address(),
            unused = unused.address(),
        );
        fs::write(folder.path().join("topology.toml"), topology).unwrap();
        let log = File::create(folder.path().join("log")).unwrap();
        let process = redrive(&["page", "-f", "topology.toml", "--log-level", "trace"])
            .current_dir(&folder)
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let mut page = Self {
            process,
            admin,
            folder,
        };
        while page.admin.ask("/").is_none() {
            assert_eq!(page.process.try_wait().unwrap(), None, "{}", page.log());
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        page
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.file("log")).unwrap()
    }

    fn sign_in(&self, flags: &[&str]) -> (i32, String, String) {
        let mut command = redrive(&["sign-in", "-f", "topology.toml"]);
        ended(command.args(flags).current_dir(&self.folder))
    }

    fn token(&self) -> String {
        self.sign_in(&["--token"]).1.trim().to_owned()
    }

    fn status(&self, path: &str, token: &str) -> u16 {
        let header = format!("Authorization: Bearer {token}\r\n");
        let response = self.admin.call(&format!("GET {path}"), &header, "");
        response.unwrap().status
    }

    /// Returns the event stream once it has begun.
    fn events(&self, token: &str) -> impl Read + use<> {
        let mut stream = TcpStream::connect(self.admin.address()).unwrap();
        stream.set_read_timeout(Some(wait_timeout())).unwrap();
        let headers = format!("connection: close\r\ncookie: redrive-shop={token}");
        write!(stream, "GET /events HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
        let mut stream = BufReader::new(stream);
        let mut status = String::new();
        stream.read_line(&mut status).unwrap();
        assert!(status.contains("200"), "{status}");
        stream
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[test]
fn without_a_configured_login_only_the_generated_token_is_admitted_and_it_is_not_logged() {
    let page = Page::start(None);
    let token = page.token();
    let link = format!("http://{}/#token={token}\n", page.admin.address());
    assert_eq!(page.sign_in(&[]), (0, link, String::new()));
    let other = Page::start(None).token();
    for path in ["/session", "/lag", "/events", "/api/v1/pipelines/p/tenants"] {
        assert_eq!(page.admin.ask(path).unwrap().status, 401, "{path}");
        assert_eq!(page.status(path, &other), 401, "{path}");
    }
    assert_eq!(page.status("/session", &token), 200);
    let log = page.log();
    assert!(log.contains("admin API listening") && !log.contains(&token));
}

#[test]
fn a_process_with_a_tokens_file_has_no_generated_token() {
    let page = Page::start(Some("[ada]\nrole = 'admin'\ntoken = 'the-token-of-ada'"));
    let (code, _, stderr) = page.sign_in(&[]);
    assert!(code == 2 && stderr.contains("tokens-file"), "{stderr}");
    let (code, stdout, stderr) = page.sign_in(&["--admin-listen", page.admin.address()]);
    assert_eq!((code, &*stdout), (1, ""), "{stderr}");
}

#[test]
fn an_event_stream_ends_when_its_token_is_removed_or_gets_another_role() {
    let user = |name: &str, role: &str| {
        format!("[{name}]\nrole = '{role}'\ntoken = 'the-token-of-{name}'\n")
    };
    let page = Page::start(Some(&(user("ada", "admin") + &user("bob", "admin"))));
    let streams = ["the-token-of-ada", "the-token-of-bob"].map(|token| page.events(token));
    fs::write(page.file("next"), user("bob", "viewer")).unwrap();
    fs::rename(page.file("next"), page.file("tokens.toml")).unwrap();
    // Keep-alive comments would keep a read timeout from ending a stream that continues.
    let (sender, ends) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let _ = sender.send(streams.map(|mut stream| stream.read_to_end(&mut Vec::new()).is_ok()));
    });
    assert_eq!(ends.recv_timeout(wait_timeout()), Ok([true, true]));
}
