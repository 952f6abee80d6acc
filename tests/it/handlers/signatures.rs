//! Standard Webhooks signatures. `tests/broker/frameworks` verifies them with the official library.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine};
use redrive_core::failure::outcome::Outcome;
use redrive_handler::AnyHandler;
use tempfile::NamedTempFile;

use super::place::{declared, deliver, delivery, envelope, until};
use super::server::{Server, bytes};

fn secret(byte: u8) -> String {
    format!("whsec_{}\n", BASE64_STANDARD.encode([byte; 32]))
}

/// A handler that signs with one secret, its server, and the file of the secret.
async fn signing_handler() -> (AnyHandler, Server, NamedTempFile) {
    let server = Server::with_response(bytes(204, &[], b"")).await;
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, secret(1)).unwrap();
    let key = format!("handler.http.signing-secrets.file = {:?}", file.path());
    (declared(&server.url, &key), server, file)
}

#[tokio::test]
async fn a_new_secret_in_the_file_adds_a_signature_without_a_restart() {
    let (handler, server, file) = signing_handler().await;
    let signatures = async || {
        assert_eq!(deliver(&handler, b"{}").await, Outcome::done());
        let request = server.seen().pop().unwrap();
        request
            .header("webhook-signature")
            .unwrap()
            .matches("v1,")
            .count()
    };
    assert_eq!(signatures().await, 1);
    std::fs::write(&file, secret(1) + &secret(2)).unwrap();
    until("there are two signatures", async || signatures().await == 2).await;
}

#[tokio::test]
async fn the_message_id_is_that_of_the_operation_and_has_no_dot() {
    let (handler, server, _file) = signing_handler().await;
    for (operation, attempt) in [("a.1", 1), ("a.1", 2), ("a.2", 1)] {
        let mut record = envelope(Some(b"{}"));
        record.identity.operation_id = Some(operation.into());
        let mut call = delivery(record);
        call.attempt = attempt;
        assert_eq!(handler.handle(call).await, Outcome::done());
    }
    let ids: Vec<_> = server
        .seen()
        .iter()
        .map(|seen| seen.header("webhook-id").unwrap().to_owned())
        .collect();
    assert!(
        ids[0] == ids[1] && ids[1] != ids[2] && !ids[0].contains('.'),
        "{ids:?}"
    );
}

#[tokio::test]
async fn each_verify_call_has_its_own_message_id() {
    for method in ["POST", "GET"] {
        let (_, server, file) = signing_handler().await;
        let keys = format!(
            "handler.http.signing-secrets.file = {:?}\n\
             handler.http.verify = {{ method = '{method}', url = '{}&id={{operation-id}}', not-applied = 410 }}",
            file.path(),
            server.url
        );
        let handler = declared(&server.url, &keys);
        for operation in ["a", "a", "b"] {
            let mut record = envelope(None);
            record.identity.operation_id = Some(operation.into());
            let _result = handler.verify(delivery(record)).await;
        }
        let seen = server.seen();
        let ids: BTreeSet<_> = seen.iter().map(|seen| seen.header("webhook-id")).collect();
        assert_eq!(ids.len(), 3, "{method}: {ids:?}");
    }
}
