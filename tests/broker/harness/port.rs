//! Reserves a port for a server that runs in another process.

use std::net::Ipv4Addr;

use tokio::net::TcpSocket;

/// Binds a free port without listening, so that only a server that is given its number can take it.
pub(crate) fn reserve(ip: Ipv4Addr) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((ip, 0).into()).unwrap();
    socket
}
