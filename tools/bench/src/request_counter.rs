//! A proxy that counts the requests that one process sends to a single broker.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use redrive_testkit::wire::{Redirects, read_frame, write_frame};

/// Forwards connections until this process exits.
pub(crate) struct RequestCounter {
    pub(crate) address: SocketAddr,
    requests: Arc<AtomicU32>,
}

impl RequestCounter {
    pub(crate) fn start(broker: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((broker.ip(), 0))?;
        let address = listener.local_addr()?;
        let requests = Arc::<AtomicU32>::default();
        let counted = Arc::clone(&requests);
        let connect = move |client: TcpStream| {
            let server = TcpStream::connect(broker)?;
            let counted = Arc::clone(&counted);
            forward(&client, &server, move |_| {
                counted.fetch_add(1, Ordering::Relaxed);
            })?;
            let mut redirects = Redirects::default();
            redirects.add(broker, address);
            forward(&server, &client, move |response| redirects.apply(response))
        };
        // After an error the client sees a closed connection.
        thread::spawn(move || {
            for client in listener.incoming() {
                let _ = client.and_then(&connect);
            }
        });
        Ok(Self { address, requests })
    }

    pub(crate) fn requests(&self) -> u32 {
        self.requests.load(Ordering::Relaxed)
    }
}

fn forward(
    from: &TcpStream,
    to: &TcpStream,
    on_frame: impl Fn(&mut [u8]) + Send + 'static,
) -> io::Result<()> {
    let mut from = from.try_clone()?;
    let mut to = to.try_clone()?;
    to.set_nodelay(true)?;
    thread::spawn(move || {
        while let Ok(mut frame) = read_frame(&mut from) {
            on_frame(&mut frame);
            if write_frame(&mut to, &frame).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
