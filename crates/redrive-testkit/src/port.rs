//! Picks ports for processes that bind them later.
#![allow(clippy::expect_used, reason = "a test may panic")]

use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Below the ports of `scripts/kafka`, and below the ephemeral ports, which the system can assign
/// to any socket at any time. Above 10080, the highest port to which browsers refuse to connect.
const PORTS: Range<u16> = 10_081..20_000;

/// Starts at a random position, so that a port that a test has just released is rarely the next.
static NEXT: LazyLock<AtomicUsize> = LazyLock::new(|| {
    let [high, low, ..] = RandomState::new().hash_one(()).to_be_bytes();
    AtomicUsize::new(u16::from_be_bytes([high, low]).into())
});

/// Returns a loopback address on which nothing listens. No other call returns it while this
/// process runs, even in another process.
pub fn free_address() -> SocketAddr {
    (0..PORTS.len())
        .filter_map(|_| {
            let position = NEXT.fetch_add(1, Ordering::Relaxed);
            PORTS.clone().nth(position % PORTS.len())
        })
        .map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        // A trial bind could keep the port in use: a child that another thread forks inherits it.
        .find(|address| TcpStream::connect(address).is_err() && claim(*address))
        .expect("a free port")
}

/// Binds the UDP port of the same number until this process exits, as a lock on the TCP port.
fn claim(address: SocketAddr) -> bool {
    UdpSocket::bind(address).map(std::mem::forget).is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn free_ports_are_distinct_and_never_assigned_to_other_sockets() {
        let free: BTreeSet<_> = (0..100).map(|_| free_address()).collect();
        for _ in 0..500 {
            let other = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = other.local_addr().unwrap();
            assert!(!free.contains(&address), "{address} was assigned again");
        }
        assert_eq!(free.len(), 100);
    }
}
