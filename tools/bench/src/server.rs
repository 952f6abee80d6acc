//! An HTTP server on a free loopback port, for the handlers of the benchmarks.

use anyhow::{Context, Result};
use axum::routing::MethodRouter;
use axum::serve::ListenerExt;
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;

use crate::stage::Bench;

/// Thousands of clients can connect at once. Linux caps this at `net.core.somaxconn`.
const BACKLOG: u32 = 8_192;

/// It stops accepting connections on drop.
pub(crate) struct Server {
    pub(crate) url: String,
    task: JoinHandle<std::io::Result<()>>,
}

impl Server {
    pub(crate) fn start(stage: &Bench, handler: MethodRouter) -> Result<Self> {
        let _runtime = stage.runtime.enter();
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        let listener = socket.listen(BACKLOG).context("listening")?;
        let url = format!("http://{}/", listener.local_addr()?);
        let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
        let task = tokio::spawn(axum::serve(listener, handler).into_future());
        Ok(Self { url, task })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}
