//! Calls over HTTP/2: which requests are resent, and which never are.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::{Request, Response};
use bytes::Bytes;
use futures_util::FutureExt;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_handler::AnyHandler;
use redrive_topology::model::{HttpHandler, HttpProtocol};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use super::place::{cause, declared, deliver, delivery, envelope, http, writing};

/// How the server treats a request.
#[derive(Clone, Copy)]
enum Does {
    Echo,
    /// Responds, then closes the connection gracefully.
    EchoAndGoAway,
    Reset(Reason),
    /// Resets the stream without an error in the middle of a 200.
    HalfAnAnswer,
    /// Sends GOAWAY with this request as the last that it may have processed, and closes without a
    /// response.
    GoAwayAndClose,
    /// Stops reading and writing.
    Freeze,
}

/// The connection number of each request.
type Seen = Arc<Mutex<Vec<usize>>>;

/// A server whose behaviour depends on the number of the request, counted from 1.
async fn server(does: fn(usize) -> Does) -> (String, Seen) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/pay", listener.local_addr().unwrap());
    let seen = Seen::default();
    let shared = Arc::clone(&seen);
    tokio::spawn(async move {
        for number in 0.. {
            tokio::spawn(serve(
                listener.accept().await.unwrap().0,
                number,
                does,
                Arc::clone(&shared),
            ));
        }
    });
    (url, seen)
}

async fn serve(mut socket: TcpStream, number: usize, does: fn(usize) -> Does, seen: Seen) {
    socket.set_nodelay(true).unwrap();
    let Ok(mut connection) = h2::server::handshake(&mut socket).await else {
        return;
    };
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let count = seen
            .lock()
            .map(|mut seen| {
                seen.push(number);
                seen.len()
            })
            .unwrap();
        match does(count) {
            Does::Echo => drop(tokio::spawn(echo(request, respond))),
            Does::EchoAndGoAway => {
                connection.graceful_shutdown();
                tokio::spawn(echo(request, respond));
            }
            Does::Reset(reason) => respond.send_reset(reason),
            Does::GoAwayAndClose => connection.abrupt_shutdown(Reason::NO_ERROR),
            Does::HalfAnAnswer => {
                let mut answer = respond.send_response(Response::new(()), false).unwrap();
                answer.send_data(Bytes::from_static(b"{"), false).unwrap();
                // A reset would overtake what is still queued.
                assert!(connection.accept().now_or_never().is_none());
                answer.send_reset(Reason::NO_ERROR);
            }
            Does::Freeze => std::future::pending().await,
        }
    }
    // Closing with unread data would cause a reset and lose the last responses.
    drop(connection);
    let _ = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await;
}

async fn echo(request: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
    assert_eq!(request.headers()["idempotency-key"], "payments.in/3/42");
    let mut body = request.into_body();
    let mut all = Vec::new();
    while let Some(piece) = body.data().await {
        let piece = piece.unwrap();
        body.flow_control().release_capacity(piece.len()).unwrap();
        all.extend(piece);
    }
    respond
        .send_response(Response::new(()), false)
        .unwrap()
        .send_data(all.into(), true)
        .unwrap();
}

fn handler(url: &str) -> AnyHandler {
    declared(url, "output = 'out'\nhandler.http.protocol = 'http2'")
}

/// Runs concurrent callers and asserts that every call gets its own response.
async fn all_are_done(handler: &AnyHandler, callers: usize, calls: usize) {
    let caller = |caller| {
        let handler = handler.clone();
        async move {
            for value in (0..calls).map(|call| Bytes::from(format!("{caller}/{call}"))) {
                assert_eq!(
                    deliver(&handler, &value).await,
                    Outcome::output(&envelope(None), Some(value))
                );
            }
        }
    };
    (0..callers)
        .map(caller)
        .collect::<JoinSet<_>>()
        .join_all()
        .await;
}

#[tokio::test]
async fn concurrent_calls_share_one_connection() {
    let (url, seen) = server(|_| Does::Echo).await;
    all_are_done(&handler(&url), 64, 1).await;
    assert_eq!(*seen.lock().unwrap(), [0; 64]);
}

#[tokio::test]
async fn a_request_with_large_headers_gets_its_own_connection() {
    let (url, seen) = server(|_| Does::Echo).await;
    let handler = handler(&url);
    let mut large = envelope(None);
    large.key = Some(vec![b'k'; 7_000].into());
    for envelope in [envelope(None), large.clone(), large] {
        assert!(matches!(
            handler.handle(delivery(envelope)).await,
            Outcome::Done(_)
        ));
    }
    assert_eq!(*seen.lock().unwrap(), [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_closes_under_load_neither_fail_nor_duplicate_calls() {
    let (url, seen) = server(|count| {
        if count % 200 == 0 {
            Does::EchoAndGoAway
        } else {
            Does::Echo
        }
    })
    .await;
    all_are_done(&handler(&url), 16, 500).await;
    assert_eq!(seen.lock().unwrap().len(), 8_000);
}

#[tokio::test]
async fn a_refused_stream_is_resent_and_finally_counts_as_not_sent() {
    let (url, seen) = server(|count| {
        if count == 2 {
            Does::Echo
        } else {
            Does::Reset(Reason::REFUSED_STREAM)
        }
    })
    .await;
    all_are_done(&handler(&url), 1, 1).await;
    assert_eq!(cause(&handler(&url)).await, Cause::NotSent);
    assert_eq!(seen.lock().unwrap().len(), 2 + 3);
}

#[tokio::test]
async fn a_request_that_may_have_been_processed_is_never_sent_again() {
    for does in [
        |_| Does::Reset(Reason::INTERNAL_ERROR),
        |_| Does::Reset(Reason::NO_ERROR),
        |_| Does::GoAwayAndClose,
        |_| Does::HalfAnAnswer,
    ] {
        let (url, seen) = server(does).await;
        assert_eq!(cause(&handler(&url)).await, Cause::Cut);
        assert_eq!(seen.lock().unwrap().len(), 1);
    }
}

#[tokio::test]
async fn an_unresponsive_connection_is_dropped() {
    let (url, _) = server(|count| if count == 1 { Does::Freeze } else { Does::Echo }).await;
    let timeout = Duration::from_millis(300);
    let handler = writing(HttpHandler {
        protocol: HttpProtocol::Http2,
        timeout,
        ..http(&url)
    });
    let mut tries = 0..50;
    while matches!(deliver(&handler, b"{}").await, Outcome::Failed(_)) {
        assert!(
            tries.next().is_some(),
            "all calls go to the dead connection"
        );
    }
}

#[tokio::test]
async fn the_connection_is_replaced_at_its_maximum_age_and_no_call_fails() {
    let (url, seen) = server(|_| Does::Echo).await;
    let handler = declared(
        &url,
        "output = 'out'\nhandler.http.protocol = 'http2'\nhandler.http.max-connection-age = '50ms'",
    );
    let calls = async {
        while seen
            .lock()
            .unwrap()
            .iter()
            .all(|connection| *connection < 3)
        {
            all_are_done(&handler, 8, 20).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), calls)
        .await
        .expect("the connection is never replaced");
}

#[tokio::test]
async fn no_call_waits_for_a_stream_of_a_server_that_allows_100() {
    const CALLS: usize = 350;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/pay", listener.local_addr().unwrap());
    let all_arrived = Arc::new(Barrier::new(CALLS));
    let serve = async |socket, all_arrived: Arc<Barrier>| {
        let mut builder = h2::server::Builder::new();
        let handshake = builder.max_concurrent_streams(100).handshake(socket);
        let mut connection = handshake.await.unwrap();
        while let Some(Ok((request, respond))) = connection.accept().await {
            let all_arrived = Arc::clone(&all_arrived);
            tokio::spawn(async move {
                all_arrived.wait().await;
                echo(request, respond).await;
            });
        }
    };
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, Arc::clone(&all_arrived)));
        }
    });
    all_are_done(&handler(&url), CALLS, 2).await;
}
