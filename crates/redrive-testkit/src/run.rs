//! What the test processes of one run share. `scripts/run-tests` starts a process for each test.
//! Under plain `cargo test`, one process is the whole run.
#![allow(clippy::expect_used, reason = "a test may panic")]

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::{env, process};

struct Run {
    directory: PathBuf,
    owner: String,
}

#[expect(clippy::disallowed_methods, reason = "set by the test runner")]
static RUN: LazyLock<Run> = LazyLock::new(|| {
    let own_directory = || {
        let directory = tempfile::TempDir::with_prefix("redrive-tests-");
        directory.expect("a temporary directory").keep()
    };
    Run {
        directory: env::var_os("REDRIVE_TEST_DIRECTORY").map_or_else(own_directory, PathBuf::from),
        owner: env::var("REDRIVE_TEST_OWNER").unwrap_or_else(|_| process::id().to_string()),
    }
});

/// The id of this process, and the lock that shows that it is running. Process ids of the system
/// can repeat within a run.
static PROCESS: LazyLock<(String, File)> = LazyLock::new(|| {
    loop {
        let id = (1_000_000 + RandomState::new().hash_one(()) % 9_000_000).to_string();
        if let Ok(file) = File::create_new(subdirectory("processes").join(&id)) {
            file.lock().expect("lock a new file");
            return (id, file);
        }
    }
});

/// The PID of the process that ends with the run.
pub fn owner() -> &'static str {
    &RUN.owner
}

/// A number that no other process of the run has.
pub fn process_id() -> &'static str {
    &PROCESS.0
}

/// Where the server called `name` keeps its data.
pub fn path(name: &str) -> PathBuf {
    RUN.directory.join(name)
}

/// Waits until no other test holds the lock called `name`. Dropping the file releases it.
pub fn lock(name: &str) -> File {
    let file = File::create(subdirectory("locks").join(name)).expect("create a lock file");
    file.lock().expect("lock the file");
    file
}

/// Returns the address of the server called `name`. Only the first caller of the run starts it.
pub fn server(name: &str, start: impl FnOnce() -> String) -> String {
    let _lock = lock(name);
    let file = subdirectory("addresses").join(name);
    fs::read_to_string(&file).unwrap_or_else(|_| {
        let address = start();
        fs::write(&file, &address).expect("store the address");
        address
    })
}

/// Registers this process as a client of a server. Returns the ids of the earlier clients that have
/// exited. Each id is returned to one caller only.
pub fn replace_exited_clients(server: &str) -> Vec<String> {
    let clients = subdirectory(format!("clients/{server}"));
    let ids = fs::read_dir(&clients).expect("list the clients").flatten();
    let exited = ids
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|id| has_exited(id) && fs::remove_file(clients.join(id)).is_ok())
        .collect();
    File::create(clients.join(process_id())).expect("register as a client");
    exited
}

fn has_exited(id: &str) -> bool {
    File::open(subdirectory("processes").join(id)).is_ok_and(|file| file.try_lock().is_ok())
}

fn subdirectory(name: impl AsRef<Path>) -> PathBuf {
    let path = RUN.directory.join(name);
    fs::create_dir_all(&path).expect("create a directory of the run");
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_have_exited_are_returned_and_only_once() {
        let server = format!("server-{}", process_id());
        assert_eq!(replace_exited_clients(&server), [""; 0]);
        let exited = format!("{}-exited", process_id());
        for directory in ["processes".to_owned(), format!("clients/{server}")] {
            File::create(subdirectory(directory).join(&exited)).unwrap();
        }
        assert_eq!(replace_exited_clients(&server), [exited]);
        assert_eq!(replace_exited_clients(&server), [""; 0]);
    }
}
