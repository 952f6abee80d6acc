//! Connection lifetime, and requests that provably did not reach the handler in full.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_topology::model::HttpHandler;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, Stream};

use super::place::{
    at_timeout, declared, deliver, delivery, envelope, failure, http, if_complete, if_sent,
    incomplete, writing,
};
use super::server::answer;
use super::server::{Server, bytes, request};
use super::tls::fixture;

/// More than the kernel buffers for a connection.
const LARGE: usize = 32 << 20;

/// Reads the start of one request, writes `response`, and hands the connection back.
fn interrupting(
    response: &'static [u8],
    then: impl FnOnce(std::net::TcpStream) + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.read_exact(&mut [0; 1_000]).unwrap();
        stream.write_all(response).unwrap();
        then(stream);
    });
    url
}

async fn cause_of_large_request(spec: HttpHandler) -> Cause {
    let Outcome::Failed(failure) = deliver(&writing(spec), &vec![0; LARGE]).await else {
        panic!("done")
    };
    failure.cause
}

/// Calls a server that writes `response` and then reads no more.
async fn cause_of_unread_request(response: &'static [u8], timeout: Duration) -> Cause {
    let spec = HttpHandler {
        timeout,
        ..http(&interrupting(response, std::mem::forget))
    };
    cause_of_large_request(spec).await
}

#[tokio::test]
async fn a_request_that_is_reset_or_times_out_before_its_end_is_transient() {
    assert_eq!(
        cause_of_large_request(http(&interrupting(b"", drop))).await,
        incomplete()
    );
    let stalled = at_timeout(async |timeout| if_sent(cause_of_unread_request(b"", timeout).await));
    assert_eq!(stalled.await, incomplete());
}

/// The test blocks the runtime's only thread, which therefore has not seen the end of the connection.
#[tokio::test]
async fn a_connection_that_the_server_has_just_closed_carries_no_request() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let handler = writing(http(&format!("http://{}/", listener.local_addr().unwrap())));
    let (sender, answered) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().take(3) {
            let mut stream = stream.unwrap();
            let mut request = Vec::new();
            let mut byte = [0];
            while !request.ends_with(b"the end") {
                stream.read_exact(&mut byte).unwrap();
                request.extend(byte);
            }
            stream
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .unwrap();
            sender.send(stream).unwrap();
        }
    });
    assert_eq!(deliver(&handler, b"the end").await, Outcome::done());
    drop(answered.recv().unwrap());
    assert_eq!(deliver(&handler, b"the end").await, Outcome::done());
    // Some servers announce it with a response.
    let mut stream = answered.recv().unwrap();
    stream
        .write_all(b"HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\n\r\n")
        .unwrap();
    assert_eq!(deliver(&handler, b"the end").await, Outcome::done());
}

/// The second runtime is not polled at the end, so a call on its connection would time out.
#[test]
fn a_call_prefers_a_connection_of_its_own_runtime_to_a_newer_one() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let handler = writing(http(&format!("http://{}/", listener.local_addr().unwrap())));
    let (sender, requests) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().map(Result::unwrap) {
            let sender = sender.clone();
            std::thread::spawn(move || {
                let bytes = std::io::BufReader::new(&stream).bytes();
                for _ in bytes.map_while(Result::ok).filter(|byte| *byte == 0) {
                    let _ = sender.send(stream.try_clone().unwrap());
                }
            });
        }
    });
    // Starts a call, and returns the function that responds to it.
    let begin = |runtime: tokio::runtime::Runtime| {
        let handler = handler.clone();
        let call = std::thread::spawn(move || (runtime.block_on(deliver(&handler, &[0])), runtime));
        let mut stream = requests.recv_timeout(Duration::from_secs(20)).unwrap();
        move || {
            let response = b"HTTP/1.1 204 No Content\r\n\r\n";
            stream.write_all(response).unwrap();
            let (outcome, runtime) = call.join().unwrap();
            assert_eq!(outcome, Outcome::done());
            runtime
        }
    };
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let calls = [(); 2].map(|()| begin(builder.enable_all().build().unwrap()));
    let [first, _second] = calls.map(|respond| respond());

    begin(first)();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_arrives_before_the_request_is_sent_counts() {
    const TOO_LARGE: &[u8] = b"HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n";
    let endings: [fn(_); 2] = [drop, std::mem::forget];
    for then in endings.repeat(10) {
        assert_eq!(
            cause_of_large_request(http(&interrupting(TOO_LARGE, then))).await,
            Cause::status(413)
        );
    }
}

#[tokio::test]
async fn a_handler_that_acknowledges_before_it_reads_gets_the_whole_request() {
    const ACCEPTED: &[u8] = b"HTTP/1.1 204 No Content\r\n\r\n";
    let (sender, received) = std::sync::mpsc::channel();
    let url = interrupting(ACCEPTED, move |stream| {
        sender
            .send(std::io::copy(&mut &stream, &mut std::io::sink()).unwrap())
            .unwrap();
    });
    assert_eq!(
        deliver(&writing(http(&url)), &vec![0; LARGE]).await,
        Outcome::done()
    );
    let received =
        tokio::task::spawn_blocking(move || received.recv_timeout(Duration::from_secs(20)))
            .await
            .unwrap();
    let received = received.expect("the connection is closed");
    assert!(
        usize::try_from(received).unwrap() + 1_000 > LARGE,
        "{received}"
    );

    // The request counts as incomplete until the acknowledgement arrives.
    let unread =
        at_timeout(async |timeout| if_complete(cause_of_unread_request(ACCEPTED, timeout).await));
    assert_eq!(unread.await, Cause::TimedOut);
}

#[tokio::test]
async fn an_error_response_followed_by_a_reset_mid_request_keeps_its_status() {
    let url = interrupting(
        b"HTTP/1.1 413 Too Large\r\ncontent-length: 9\r\n\r\ntoo",
        drop,
    );
    assert_eq!(cause_of_large_request(http(&url)).await, Cause::status(413));
}

#[tokio::test]
async fn a_missing_client_certificate_counts_as_not_sent() {
    let provider = Arc::new(redrive_testkit::crypto_provider());
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(fixture("ca.pem")).unwrap())
        .unwrap();
    let certificate = CertificateDer::from_pem_file(fixture("server.pem")).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_client_cert_verifier(
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider)
                .build()
                .unwrap(),
        )
        .with_single_cert(
            vec![certificate],
            PrivateKeyDer::from_pem_file(fixture("server.key")).unwrap(),
        );
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "https://localhost:{}/",
        listener.local_addr().unwrap().port()
    );
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let mut connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            Stream::new(&mut connection, &mut socket)
                .read_exact(&mut [0])
                .unwrap_err();
        }
    });
    for protocol in ["http1", "http2"].repeat(5) {
        let keys = format!(
            "handler.http.protocol = '{protocol}'\nhandler.http.ca-file = '{}'",
            fixture("ca.pem").display()
        );
        let failure = failure(&declared(&url, &keys)).await;
        assert_eq!(
            failure.cause,
            Cause::NotSent,
            "{protocol}: {}",
            failure.detail
        );
        assert!(
            failure.detail.contains("CertificateRequired"),
            "{protocol}: {}",
            failure.detail
        );
    }
}

#[tokio::test]
async fn a_busy_connection_is_replaced_at_its_maximum_age() {
    for (age, is_replaced) in [("100ms", true), ("off", false)] {
        let server = Server::with_response(bytes(204, &[], b"")).await;
        let handler = declared(
            &server.url,
            &format!("handler.http.max-connection-age = '{age}'"),
        );
        let calls = async {
            while server.seen().last().is_none_or(|seen| seen.connection < 3) {
                assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
            }
        };
        let wait = Duration::from_millis(if is_replaced { 20_000 } else { 500 });
        assert_eq!(
            tokio::time::timeout(wait, calls).await.is_ok(),
            is_replaced,
            "{age}"
        );
    }
}

/// The server has accepted one connection and accepts no other, so its backlog fills and further attempts are dropped.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_call_that_cannot_connect_takes_a_connection_that_has_become_free() {
    use tokio::io::AsyncWriteExt;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let timeout = Duration::from_secs(16);
    let handler = writing(HttpHandler {
        timeout,
        ..http(&format!("http://{address}/"))
    });
    let first = tokio::spawn(handler.handle(delivery(envelope(Some(b"{}")))));
    let (mut stream, _) = listener.accept().await.unwrap();
    let _fills_the_backlog = tokio::net::TcpStream::connect(address).await.unwrap();
    tokio::spawn(async move {
        // On this runtime of one thread, the second call has begun to connect by now. It takes a free
        // connection after a quarter of its timeout. One that was freed earlier could be idle for too long.
        tokio::time::sleep(timeout / 4).await;
        while request(&mut stream, &mut Vec::new(), 0).await.is_some() {
            stream.write_all(&bytes(204, &[], b"")).await.unwrap();
        }
    });
    assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
    assert_eq!(first.await.unwrap(), Outcome::done());
}

#[tokio::test]
async fn a_burst_of_quick_calls_opens_only_a_few_connections_at_once() {
    /// After this time, a handshake no longer delays the next one.
    const STALLED_AFTER: Duration = Duration::from_millis(100);
    let server = Server::start(|_| async { answer(204, &[], b"") }).await;
    let handler = writing(http(&server.url));
    let begun = tokio::time::Instant::now();
    let outcomes = join_all((0..64).map(|_| deliver(&handler, b"{}"))).await;
    let were_quick = begun.elapsed() < STALLED_AFTER;
    assert!(outcomes.iter().all(|outcome| *outcome == Outcome::done()));
    let first: BTreeSet<_> = server.seen()[..16]
        .iter()
        .map(|seen| seen.connection)
        .collect();
    assert!(first.len() < 16 || !were_quick, "{first:?}");
}

#[tokio::test]
async fn a_large_body_that_is_not_needed_is_discarded() {
    let server = Server::start(|seen| async move {
        let status = if seen.body == b"{}" { 200 } else { 500 };
        answer(status, &["content-type: text/plain"], &vec![b'x'; 500_000])
    })
    .await;
    let handler = declared(&server.url, "");
    assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
    for (record, has_message) in [(1, false), (250_000, true)] {
        let Outcome::Failed(failure) = deliver(&handler, &vec![b'x'; record]).await else {
            panic!("done")
        };
        assert_eq!(failure.detail.contains("xxx"), has_message, "{record}");
    }
}

mod soak {
    use tokio::sync::Barrier;

    use super::*;

    /// It would take 10 s if each four connections waited for a response or 100 ms.
    #[tokio::test]
    async fn the_pool_grows_without_waiting_for_responses() {
        const CALLS: usize = 400;
        let all_arrived = Arc::new(Barrier::new(CALLS));
        let server = Server::start(move |_| {
            let all_arrived = Arc::clone(&all_arrived);
            async move {
                all_arrived.wait().await;
                answer(204, &[], b"")
            }
        })
        .await;
        let handler = writing(HttpHandler {
            timeout: Duration::from_secs(120),
            ..http(&server.url)
        });
        let begun = tokio::time::Instant::now();
        let outcomes = join_all((0..CALLS).map(|_| deliver(&handler, b"{}"))).await;
        let took = begun.elapsed();
        assert!(outcomes.iter().all(|outcome| *outcome == Outcome::done()));
        assert!(took < Duration::from_secs(3), "{took:?}");
    }
}
