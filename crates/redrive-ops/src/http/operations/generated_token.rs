//! The token of an admin port that has no configured login, and how `redrive sign-in` gets it.
//!
//! The token exists only in memory. The process hands it out on a Unix socket, to callers that the
//! kernel identifies as its own user or as root. On Linux that socket is abstract: it needs no
//! writable file system, ends with the process, and has the same network namespace as the port.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use redrive_kafka::client::random;
use redrive_telemetry::event;

/// 192 bits in hexadecimal, as from `openssl rand -hex 24`.
const DIGITS: u8 = 48;
const ROOT: u32 = 0;
const HAS_ABSTRACT_SOCKETS: bool = cfg!(target_os = "linux");
/// A running process responds at once. This ends the wait for a suspended one.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// `accept` fails for as long as the process has no free file descriptor.
const ACCEPT_BACKOFF: Duration = Duration::from_secs(1);

/// It has neither `Debug` nor `Display`, so that it cannot be logged by accident.
#[derive(Clone)]
pub struct GeneratedToken(String);

/// Why the token of an admin port is not available.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// No process has this admin port, or its topology configures a login.
    #[error(
        "no process has a generated token for the admin port `{address}`: {source}\n\
         hint: run this on the machine or in the pod of `redrive run`, and pass another port as --admin-listen; \
         with `http.tokens-file` or `http.oidc`, use that login instead"
    )]
    NotOffered {
        address: SocketAddr,
        source: io::Error,
    },
    /// The caller is neither the user of the process nor root.
    #[error(
        "the process with the admin port `{0}` refused to hand out its token\n\
         hint: run this as the user of that process, or as root"
    )]
    Refused(SocketAddr),
}

impl GeneratedToken {
    pub(super) fn new() -> Self {
        let parts = (0..DIGITS / 16).map(|_| format!("{:016x}", random()));
        Self(Vec::from_iter(parts).concat())
    }

    /// Asks the process on this machine whose admin port is at `address`.
    pub fn fetch(address: SocketAddr) -> Result<Self, FetchError> {
        let read = async {
            let socket = UnixStream::connect(socket_path(address)).await?;
            let mut text = String::new();
            socket.take(DIGITS.into()).read_to_string(&mut text).await?;
            io::Result::Ok(text)
        };
        let text = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .and_then(|runtime| {
                runtime.block_on(async { tokio::time::timeout(FETCH_TIMEOUT, read).await })?
            })
            .map_err(|source| FetchError::NotOffered { address, source })?;
        if text.len() == usize::from(DIGITS) && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            Ok(Self(text))
        } else {
            Err(FetchError::Refused(address))
        }
    }

    pub fn expose(&self) -> &str {
        &self.0
    }

    /// The token is in the fragment, which a browser sends to no server and no proxy.
    pub fn link(&self, address: SocketAddr) -> String {
        format!("http://{address}/#token={}", self.0)
    }

    /// Binds the socket of the admin port at `address`, which this process must hold, and returns
    /// the future that serves it. It needs a Tokio runtime. If it fails, the port stays locked.
    pub(super) fn offer(self, address: SocketAddr) -> impl Future<Output = ()> + Send {
        let path = socket_path(address);
        if !HAS_ABSTRACT_SOCKETS {
            // An earlier process with this port may have left it.
            let _ = std::fs::remove_file(&path);
        }
        let listener = UnixListener::bind(path);
        async move {
            match listener {
                Ok(listener) => {
                    self.serve(listener, rustix::process::geteuid().as_raw())
                        .await;
                }
                Err(error) => event::process::sign_in_unavailable(&error),
            }
        }
    }

    async fn serve(self, listener: UnixListener, owner: u32) {
        loop {
            let Ok((mut socket, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            if socket
                .peer_cred()
                .is_ok_and(|peer| is_trusted(peer.uid(), owner))
            {
                // It fits the buffer of the socket, so a caller cannot block this.
                let _ = socket.write_all(self.0.as_bytes()).await;
            }
        }
    }
}

/// These users can also read the credentials that the process has for Kafka.
const fn is_trusted(caller: u32, owner: u32) -> bool {
    caller == owner || caller == ROOT
}

fn socket_path(address: SocketAddr) -> PathBuf {
    if HAS_ABSTRACT_SOCKETS {
        format!("\0redrive-{address}").into()
    } else {
        // On macOS, each user has a temporary directory.
        std::env::temp_dir().join(format!("redrive-{address}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_user_of_the_process_and_root_are_trusted() {
        let trusted = [1000, 0, 1001, 65534].map(|caller| is_trusted(caller, 1000));
        assert_eq!(trusted, [true, true, false, false]);
        assert!(!is_trusted(1000, ROOT));
    }

    #[test]
    fn a_process_of_another_user_hands_its_token_only_to_root() {
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = port.local_addr().unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(async { UnixListener::bind(socket_path(address)) });
        let user = rustix::process::geteuid().as_raw();
        runtime.spawn(GeneratedToken::new().serve(listener.unwrap(), user + 1));
        let is_refused = matches!(GeneratedToken::fetch(address), Err(FetchError::Refused(_)));
        assert_eq!(is_refused, user != ROOT);
    }
}
