//! Calls through an HTTP proxy.

use redrive_core::failure::outcome::{Cause, Outcome};
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::mutual_tls;
use super::place::{declared, deliver, failure, status};
use super::server::{Reply, Server, bytes, request};
use super::tls::fixture;

/// The `proxy` key with the login `shop:s3cret`, and the file of the password.
fn proxy_key(url: &str) -> (String, NamedTempFile) {
    let url = url.trim_end_matches("/pay?a=1");
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "s3cret").unwrap();
    let key = format!(
        "handler.http.proxy = {{ url = '{url}', user = 'shop', password.file = {:?} }}\n",
        file.path()
    );
    (key, file)
}

#[tokio::test]
async fn plain_http_is_forwarded_with_its_whole_url() {
    let proxy = Server::with_response(bytes(204, &[], b"")).await;
    let (key, _password) = proxy_key(&proxy.url);
    let handler = declared("http://localhost:1/pay?a=1", &key);
    assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
    let seen = proxy.only();
    assert_eq!(seen.line, "POST http://localhost:1/pay?a=1 HTTP/1.1");
    assert_eq!(seen.header("host"), Some("localhost:1"));
    assert_eq!(
        seen.header("proxy-authorization"),
        Some("Basic c2hvcDpzM2NyZXQ=")
    );
}

#[tokio::test]
async fn a_refused_login_keeps_its_status_if_the_proxy_cuts_off_the_body() {
    for (code, expected) in [(401, status(401)), (407, status(407)), (500, Cause::Cut)] {
        let proxy = Server::start(move |_| async move {
            let mut response = bytes(code, &[], b"<html>");
            response.pop();
            Reply::SendAndClose(response)
        })
        .await;
        let (key, _password) = proxy_key(&proxy.url);
        let failure = failure(&declared("http://localhost:1/pay", &key)).await;
        assert_eq!(failure.cause, expected);
    }
}

#[tokio::test]
async fn a_request_whose_login_the_proxy_refuses_counts_as_not_sent() {
    let challenge = || bytes(407, &["proxy-authenticate: Basic realm=squid"], b"");
    let proxy = Server::with_response(challenge()).await;
    let (key, _password) = proxy_key(&proxy.url);
    let refused = failure(&declared("http://localhost:1/pay", &key)).await;
    assert_eq!(refused.cause, Cause::NotSent);
    let detail = refused.detail;
    assert!(
        detail.starts_with("proxy http://127.0.0.1:") && detail.contains("407"),
        "{detail}"
    );

    // Without a `proxy`, the same response is the handler's.
    let handler = Server::with_response(challenge()).await;
    let response = failure(&declared(&handler.url, "")).await;
    assert_eq!(response.cause, status(407));
}

#[tokio::test]
async fn tls_passes_through_a_tunnel() {
    let (url, _) = mutual_tls::serve();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (key, _password) = proxy_key(&format!("http://{}", listener.local_addr().unwrap()));
    let keys = key
        + &mutual_tls::keys(
            "handler.http.",
            &fixture("client-1.pem"),
            &fixture("client-1.key"),
        );
    let tunnel = tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let connect = request(&mut client, &mut Vec::new(), 0).await.unwrap();
        let mut server = TcpStream::connect(connect.header("host").unwrap())
            .await
            .unwrap();
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        connect
    });
    assert_eq!(deliver(&declared(&url, &keys), b"").await, Outcome::done());
    let connect = tunnel.await.unwrap();
    assert!(
        connect.line.starts_with("CONNECT localhost:"),
        "{}",
        connect.line
    );
    assert_eq!(
        connect.header("proxy-authorization"),
        Some("Basic c2hvcDpzM2NyZXQ=")
    );
}

#[tokio::test]
async fn a_refused_tunnel_counts_as_not_sent_and_names_the_proxy() {
    let proxy = Server::with_response(bytes(407, &[], b"")).await;
    let (key, _password) = proxy_key(&proxy.url);
    let failure = failure(&declared("https://localhost:1/pay", &key)).await;
    assert_eq!(failure.cause, Cause::NotSent);
    let detail = failure.detail;
    assert!(
        detail.starts_with("proxy http://127.0.0.1:") && detail.contains("authorization required"),
        "{detail}"
    );
}
