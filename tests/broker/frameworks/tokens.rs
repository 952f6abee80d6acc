//! A handler rejects some records with 401, and the token server has a quota.

mod soak {
    use std::future::ready;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use redrive_testkit::server::{Server, answer};
    use serde_json::json;
    use tokio::runtime::Runtime;

    use crate::binary::Binary;
    use crate::control::redrive;
    use crate::frameworks::quickstart::Quickstart;
    use crate::process::eventually;
    use crate::stopwatch::Stopwatch;

    /// Issues the tokens 1 to 10, which last a day.
    async fn token_server() -> Server {
        let issued = AtomicUsize::new(1);
        Server::start(move |_| {
            ready(match issued.fetch_add(1, SeqCst) {
                number @ ..=10 => answer(
                    200,
                    &[],
                    format!("access_token={number}&expires_in=86400").as_bytes(),
                ),
                _ => answer(429, &["retry-after: 3600"], b""),
            })
        })
        .await
    }

    async fn handler(revoked: Arc<AtomicUsize>) -> Server {
        Server::start(move |seen| {
            let (_, token) = seen
                .header("authorization")
                .unwrap()
                .split_once(' ')
                .unwrap();
            let is_rejected = token.parse::<usize>().unwrap() <= revoked.load(SeqCst)
                || String::from_utf8_lossy(&seen.body).contains("unauthorized");
            ready(answer(if is_rejected { 401 } else { 200 }, &[], &seen.body))
        })
        .await
    }

    #[test]
    fn only_unauthorized_records_become_dead_letters_and_closing_them_is_logged() {
        let secret = tempfile::NamedTempFile::new().unwrap();
        let file = secret.path();
        std::fs::write(file, "s3cret").unwrap();
        for transient_statuses in ["[401]", "[]"] {
            let runtime = Runtime::new().unwrap();
            let revoked = Arc::default();
            let tokens = runtime.block_on(token_server());
            let handler = runtime.block_on(handler(Arc::clone(&revoked)));
            let login = format!(
                "{{ token-url = '{}', client-id = 'shop', client-secret.file = {file:?} }}",
                tokens.url
            );
            let pipeline = Quickstart::new(&handler.url)
                .set("handler.http", "oauth2", &login)
                .set("retry", "transient-statuses", transient_statuses)
                .create();
            for _ in 0..30 {
                pipeline.send_with(1, &json!({ "unauthorized": true }));
                pipeline.send(19);
            }
            let (_worker, log) = Binary::run_captured_with(&pipeline.text, 0, "info", &[]);
            let clock = Stopwatch::start();
            let await_results = |count| {
                eventually("the good orders succeed", || {
                    pipeline.results().len() >= count
                });
                println!(
                    "{transient_statuses}: {count} results, {} tokens, {:.1} s",
                    tokens.seen().len(),
                    clock.seconds()
                );
            };
            await_results(570);
            pipeline.send(1);
            await_results(571);
            revoked.store(tokens.seen().len(), SeqCst);
            pipeline.send(99);
            await_results(670);
            assert!(tokens.seen().len() < 10);
            // The unauthorized records are still being retried.
            if transient_statuses != "[]" {
                continue;
            }
            eventually("the rest are dead letters", || pipeline.fates() == 700);

            let close: Vec<_> =
                "dlq close --all --as wont-fix --note test --by ana --ticket T-1 --yes"
                    .split(' ')
                    .collect();
            let (code, stdout, stderr) = redrive(&pipeline.text, &close);
            assert_eq!(code, Some(0), "{stdout}{stderr}");
            for line in ["a request was answered", "more requests are being answered"] {
                eventually(line, || log.contents().contains(line));
            }
        }
    }
}
