//! A TCP proxy that adds a fixed delay in each direction, without limiting the bandwidth.
//!
//! It uses threads, because tokio's timers round up to whole milliseconds.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Forwards connections from a free loopback port to `server`, until this process exits. Returns
/// the proxy's address.
pub fn proxy(server: SocketAddr, round_trip: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            // After an error the client sees a closed connection.
            let _ = TcpStream::connect(server).and_then(|server| {
                forward(client.try_clone()?, server.try_clone()?, round_trip / 2)?;
                forward(server, client, round_trip / 2)
            });
        }
    });
    Ok(address)
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, delayed) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 256 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let chunk = buffer.get(..length).unwrap_or_default().to_vec();
            if sender.send((now() + delay, chunk)).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, chunk) in delayed {
            thread::sleep(due.saturating_duration_since(now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "the delay is in real time")]
fn now() -> Instant {
    Instant::now()
}
