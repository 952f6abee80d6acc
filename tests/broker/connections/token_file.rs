//! OAUTHBEARER with a token from a file. The listener closes connections whose token has expired.

use std::fs;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;

use super::secured::{SecuredBroker, file_with, redrive, with_tls};
use crate::binary::Binary;
use crate::handler::now;
use crate::process::eventually;
use crate::topology::TopologyBuilder;

const SHORT_LIFETIME_MS: i64 = 10_000;

/// An unsigned JWT that expires at this Unix time in milliseconds.
fn token(expiry: i64) -> String {
    let claims = json!({ "sub": "shop", "iat": now() / 1000 - 7200, "exp": expiry / 1000 });
    let [header, claims] =
        [json!({ "alg": "none" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    format!("{header}.{claims}.")
}

fn text(broker: &SecuredBroker, draft: &TopologyBuilder, token_file: &Path) -> String {
    with_tls(draft.clone(), "SASL_SSL")
        .property("sasl.mechanism", "'OAUTHBEARER'")
        .property(
            "sasl.oauthbearer.token.endpoint.url",
            &format!("'file://{}'", token_file.display()),
        )
        .property("sasl.oauthbearer.extensions", "'logicalCluster=made-up'")
        .text_for(&broker.address("OAUTH"))
}

#[test]
fn a_worker_continues_with_the_next_token_after_the_first_has_expired() {
    let broker = SecuredBroker::shared();
    let kafka = &broker.kafka;
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["100ms"])
        .fail("", Some(1), "transient");
    draft.create(kafka);
    let produce = || {
        kafka.produce(
            &draft.source_topic(),
            None,
            &[(Some(b"key"), Some(b"value"))],
        )
    };
    let handled = || kafka.count(&draft.output_topic());
    // A slow start must not outlast the token, so it is renewed until the first record is handled.
    let file = file_with("");
    let renew = |next: String| fs::rename(file_with(&next), &file).unwrap();
    renew(token(now() + SHORT_LIFETIME_MS));
    let text = text(broker, &draft, file.path());
    let (process, log) = thread::scope(|scope| {
        let (_renewing, stop) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stop.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                renew(token(now() + SHORT_LIFETIME_MS));
            }
        });
        let started = Binary::run_captured(&text, 0);
        produce();
        eventually("the first record is handled", || handled() == 1);
        started
    });

    let expiry = now() + SHORT_LIFETIME_MS;
    renew(token(now() + 3_600_000) + "\n");
    eventually("every earlier token has expired", || now() > expiry);

    produce();
    eventually("the second record is handled", || handled() == 2);
    let (code, output) = redrive(&text, "pause --by test --yes");
    assert_eq!(code, 0, "{output}");
    assert_eq!(process.end().code(), Some(0));
    assert!(
        !log.contents().contains("SASL"),
        "no client failed to log in"
    );
}

#[test]
fn an_expired_token_is_named_but_not_shown() {
    let broker = SecuredBroker::shared();
    let expired = token(now() - 3_600_000);
    let file = file_with(&expired);
    let text = text(broker, &TopologyBuilder::new(&broker.kafka, 1), file.path());
    for command in ["run", "doctor"] {
        let (code, output) = redrive(&text, command);
        assert_eq!(code, 2, "{output}");
        assert!(
            output.contains("the OAuth token is missing or was rejected"),
            "{output}"
        );
        assert!(!output.contains(&expired), "{output}");
    }
}
