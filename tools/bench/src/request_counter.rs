//! A proxy that counts the requests and bytes that one process exchanges with a single broker.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use redrive_testkit::wire::{Redirects, read_frame, write_frame};

/// Forwards connections until this process exits.
pub(crate) struct RequestCounter {
    pub(crate) address: SocketAddr,
    traffic: Arc<Mutex<Traffic>>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) requests: f64,
    /// In both directions, without the headers of TCP.
    pub(crate) bytes: f64,
}

impl RequestCounter {
    pub(crate) fn start(broker: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((broker.ip(), 0))?;
        let address = listener.local_addr()?;
        let traffic = Arc::<Mutex<Traffic>>::default();
        let counted = Arc::clone(&traffic);
        let count = move |frame: &[u8], requests: f64| {
            let mut traffic = counted.lock().unwrap_or_else(PoisonError::into_inner);
            traffic.requests += requests;
            traffic.bytes += u32::try_from(frame.len()).map_or(f64::INFINITY, f64::from);
        };
        let connect = move |client: TcpStream| {
            let server = TcpStream::connect(broker)?;
            let [count_request, count_response] = [count.clone(), count.clone()];
            forward(&client, &server, move |request| count_request(request, 1.0))?;
            let mut redirects = Redirects::default();
            redirects.add(broker, address);
            forward(&server, &client, move |response| {
                count_response(response, 0.0);
                redirects.apply(response);
            })
        };
        // After an error the client sees a closed connection.
        thread::spawn(move || {
            for client in listener.incoming() {
                let _ = client.and_then(&connect);
            }
        });
        Ok(Self { address, traffic })
    }

    pub(crate) fn traffic(&self) -> Traffic {
        *self.traffic.lock().unwrap_or_else(PoisonError::into_inner)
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
