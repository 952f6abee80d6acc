//! Connection reuse.

use std::sync::atomic::{AtomicUsize, Ordering};

use redrive_core::failure::outcome::{Cause, Outcome};

use super::place::{cause, deliver, http, writing};
use super::server::answer;
use super::server::{Reply, Server, bytes};

#[tokio::test]
async fn one_connection_serves_call_after_call() {
    let server = Server::start(|seen| async move {
        match seen.body.as_slice() {
            b"1" => answer(204, &[], b""),
            b"2" => answer(500, &[], b"broken"),
            _ => answer(200, &[], b"done"),
        }
    })
    .await;
    let handler = writing(http(&server.url));
    for call in 0..60_u32 {
        let _ = deliver(&handler, (call % 3).to_string().as_bytes()).await;
    }
    let seen = server.seen();
    assert_eq!(seen.len(), 60);
    assert!(
        seen.iter().all(|seen| seen.connection == 0),
        "more than one connection"
    );
}

#[tokio::test]
async fn a_connection_that_the_server_closed_while_idle_is_not_used_again() {
    let server = Server::start(|_| async { Reply::SendAndClose(bytes(204, &[], b"")) }).await;
    let handler = writing(http(&server.url));
    for _ in 0..20 {
        assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
        server.one_closed().await;
    }
    assert_eq!(server.seen().len(), 20);
}

#[tokio::test]
async fn a_close_on_a_reused_connection_is_a_cut_connection_and_is_not_resent() {
    let calls = AtomicUsize::new(0);
    let server = Server::start(move |_| {
        let first = calls.fetch_add(1, Ordering::SeqCst) == 0;
        std::future::ready(if first {
            answer(204, &[], b"")
        } else {
            Reply::SendAndClose(Vec::new())
        })
    })
    .await;
    let handler = writing(http(&server.url));
    assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
    assert_eq!(cause(&handler).await, Cause::Cut);
    let seen = server.seen();
    assert_eq!(seen.len(), 2);
    assert!(
        seen.iter().all(|seen| seen.connection == 0),
        "the second call used the first's connection"
    );
}
