//! How a failed call is reported, which depends on what was sent.

use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_topology::model::HttpHandler;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket};

use super::place::{
    at_timeout, cause, deliver, failure, http, if_complete, silent, status, until, writing,
};
use super::server::answer;
use super::server::{Reply, Server, bytes};

#[tokio::test]
async fn every_status_but_2xx_is_reported_as_it_is_and_never_followed() {
    let statuses = [
        300, 301, 302, 303, 307, 308, 400, 401, 403, 404, 408, 409, 410, 422, 425, 429, 500, 501,
        502, 503, 504, 599,
    ];
    let server = Server::start(|seen| async move {
        let status = String::from_utf8(seen.body).unwrap().parse().unwrap();
        answer(status, &["location: /elsewhere"], b"no")
    })
    .await;
    let handler = writing(http(&server.url));
    for code in statuses {
        let Outcome::Failed(failure) = deliver(&handler, code.to_string().as_bytes()).await else {
            panic!("{code} is no success")
        };
        assert_eq!(failure.cause, status(code));
        assert!(
            failure.detail.starts_with(&code.to_string()),
            "{}",
            failure.detail
        );
    }
    let seen = server.seen();
    assert_eq!(seen.len(), statuses.len(), "one request each");
    assert!(
        seen.iter().all(|seen| seen.connection == 0),
        "the connection is used again"
    );
}

#[tokio::test]
async fn a_response_may_give_a_reason_and_a_retry_delay() {
    let server = Server::with_response(bytes(
        503,
        &["redrive-reason: no-stock", "retry-after: 7"],
        b"",
    ))
    .await;
    let failure = failure(&writing(http(&server.url))).await;
    assert_eq!(
        failure.cause,
        Cause::Status {
            status: 503,
            reason: Some("no-stock".parse().unwrap()),
            code: None,
            headers: Vec::new()
        }
    );
    assert_eq!(failure.retry_after, Some(Duration::from_secs(7)));
}

#[tokio::test]
async fn an_invalid_reason_name_is_ignored() {
    let server = Server::with_response(bytes(400, &["redrive-reason: Not A Name"], b"")).await;
    assert_eq!(cause(&writing(http(&server.url))).await, status(400));
}

#[tokio::test]
async fn only_human_readable_bodies_appear_in_the_detail() {
    let plain = bytes(422, &["content-type: text/plain"], b"no stock");
    let json = bytes(422, &["content-type: application/json"], b"{\"card\":4111}");
    for (answer, detail) in [
        (plain, "422 Unprocessable Entity: no stock"),
        (json, "422 Unprocessable Entity"),
    ] {
        let server = Server::with_response(answer).await;
        assert_eq!(failure(&writing(http(&server.url))).await.detail, detail);
    }
}

#[tokio::test]
async fn a_refused_connection_counts_as_not_sent() {
    // Bound but never listening. A closed listener could live on in a child that another test forks.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!("http://{}/", socket.local_addr().unwrap());
    let failure = failure(&writing(http(&url))).await;
    assert_eq!(failure.cause, Cause::NotSent);
    assert!(failure.detail.contains("refused"), "{}", failure.detail);
}

#[tokio::test]
async fn a_dns_failure_counts_as_not_sent() {
    assert_eq!(
        cause(&writing(http("http://nobody.invalid/"))).await,
        Cause::NotSent
    );
}

/// A listener with a full backlog drops connection attempts, like an unreachable host.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_connect_timeout_counts_as_not_sent() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let _fills_the_backlog = tokio::net::TcpStream::connect(address).await.unwrap();
    let spec = HttpHandler {
        timeout: Duration::from_millis(250),
        ..http(&format!("http://{address}/"))
    };
    assert_eq!(cause(&writing(spec)).await, Cause::NotSent);
}

#[tokio::test]
async fn a_late_response_is_a_timeout() {
    let server = Server::start(|_| async { Reply::SendAndHang(Vec::new()) }).await;
    let found = at_timeout(async |timeout| {
        let spec = HttpHandler {
            timeout,
            ..http(&server.url)
        };
        if_complete(cause(&writing(spec)).await)
    });
    assert_eq!(found.await, Cause::TimedOut);
    until("the request is read", async || !server.seen().is_empty()).await;
    assert_eq!(server.seen().len(), 1);
}

#[tokio::test]
async fn an_incomplete_response_at_the_deadline_is_a_timeout() {
    let half = b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhalf".to_vec();
    let server = Server::start(move |_| std::future::ready(Reply::SendAndHang(half.clone()))).await;
    for build in [writing, silent] {
        let found = at_timeout(async |timeout| {
            let spec = HttpHandler {
                timeout,
                ..http(&server.url)
            };
            if_complete(cause(&build(spec)).await)
        });
        assert_eq!(found.await, Cause::TimedOut);
    }
}

#[tokio::test]
async fn a_close_after_the_request_is_a_cut_connection_and_is_not_resent() {
    let server = Server::start(|_| async { Reply::SendAndClose(Vec::new()) }).await;
    assert_eq!(cause(&writing(http(&server.url))).await, Cause::Cut);
    assert_eq!(server.seen().len(), 1);
}

#[tokio::test]
async fn a_reset_mid_request_is_a_cut_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let reset = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        // Closing with unread data causes a reset.
        stream.read_u8().await.unwrap();
    });
    assert_eq!(cause(&writing(http(&url))).await, Cause::Cut);
    reset.await.unwrap();
}

#[tokio::test]
async fn a_truncated_body_is_a_cut_connection_whatever_the_status() {
    let heads = ["200 OK", "201 Created", "400 No", "500 Broken"];
    let bodies = [
        "content-length: 10\r\n\r\nhalf",
        "transfer-encoding: chunked\r\n\r\n4\r\nhalf\r\n",
        "content-le",
    ];
    for (head, body) in heads
        .into_iter()
        .flat_map(|head| bodies.map(|body| (head, body)))
    {
        let half = format!("HTTP/1.1 {head}\r\n{body}").into_bytes();
        let server =
            Server::start(move |_| std::future::ready(Reply::SendAndClose(half.clone()))).await;
        assert_eq!(
            cause(&writing(http(&server.url))).await,
            Cause::Cut,
            "{head} {body}"
        );
        assert_eq!(
            cause(&silent(http(&server.url))).await,
            Cause::Cut,
            "{head} {body}"
        );
    }
}

#[tokio::test]
async fn a_non_http_response_is_a_cut_connection() {
    let server =
        Server::start(|_| async { Reply::SendAndClose(b"SSH-2.0-OpenSSH_9.9\r\n".into()) }).await;
    assert_eq!(cause(&writing(http(&server.url))).await, Cause::Cut);
}
