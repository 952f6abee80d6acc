//! The inbox pattern: an HTTP service that applies each operation once, even if calls are repeated
//! or delayed.
//!
//! The operation ID, the version fence and the effect are written in one database transaction, so
//! an effect never exists without its inbox entry.
//!
//! Try it with `cargo run --example inbox -- inbox.db 127.0.0.1:8080`. Produce
//! records whose key is an account and whose value is an amount.
//!
//! ```toml
//! [pipeline.payments.handler.http]
//! url    = "http://127.0.0.1:8080/payments"
//! verify = { url = "http://127.0.0.1:8080/payments/{operation-id}", not-applied = 410 }
//!
//! [pipeline.payments.order]
//! version     = { header = "rev" }
//! guard       = "contiguous"
//! gap-timeout = "10m"
//! ```

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::routing::{get, post};
use percent_encoding::percent_decode_str;
use rusqlite::{Connection, OptionalExtension, TransactionBehavior};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::block_in_place;

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS inbox    (operation BLOB PRIMARY KEY, receipt TEXT NOT NULL) STRICT;
    CREATE TABLE IF NOT EXISTS accounts (account TEXT PRIMARY KEY, version INT NOT NULL, balance INT NOT NULL) STRICT;";

/// Applies a payment. Returns no row unless the version is newer than the account's.
const BOOK: &str = "
    INSERT INTO accounts (account, version, balance) VALUES (?1, ?2, ?3)
    ON CONFLICT (account) DO UPDATE SET version = ?2, balance = balance + ?3 WHERE version < ?2
    RETURNING balance";

type Database = Arc<Mutex<Connection>>;
type Answer = (StatusCode, String);

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [file, address] = arguments.as_slice() else {
        bail!("usage: inbox DATABASE ADDRESS")
    };
    let routes = routes(file.as_ref()).with_context(|| format!("opening `{file}`"))?;
    let listener = TcpListener::bind(address)
        .await
        .with_context(|| format!("listening on `{address}`"))?;
    Ok(axum::serve(listener, routes).await?)
}

/// Builds the service on the SQLite database in `file`.
pub(crate) fn routes(file: &Path) -> rusqlite::Result<Router> {
    let database = Connection::open(file)?;
    database.execute_batch(TABLES)?;
    let routes = Router::new()
        .route("/payments", post(pay))
        .route("/payments/{operation}", get(verify));
    Ok(routes.with_state(Arc::new(Mutex::new(database))))
}

async fn pay(State(database): State<Database>, headers: HeaderMap, body: String) -> Answer {
    let Some(payment) = Payment::read(&headers, &body) else {
        let why =
            "a payment needs an operation id, a key, a version, and a whole number as its value";
        return (StatusCode::UNPROCESSABLE_ENTITY, why.to_owned());
    };
    let mut database = database.lock().await;
    block_in_place(|| payment.apply(&mut database)).unwrap_or_else(unavailable)
}

/// redrive calls this when a payment call got no response.
async fn verify(State(database): State<Database>, uri: Uri) -> Answer {
    let operation = operation(uri.path().trim_start_matches("/payments/"));
    let database = database.lock().await;
    match block_in_place(|| receipt(&database, &operation)) {
        Ok(Some(receipt)) => (StatusCode::OK, receipt),
        // Not 404, which a wrong URL returns too.
        Ok(None) => (StatusCode::GONE, "not applied".to_owned()),
        Err(error) => unavailable(error),
    }
}

struct Payment {
    operation: Vec<u8>,
    /// The record's key, in base64.
    account: String,
    version: i64,
    amount: i64,
}

impl Payment {
    fn read(headers: &HeaderMap, body: &str) -> Option<Self> {
        let text = |name: &str| headers.get(name)?.to_str().ok();
        Some(Self {
            operation: operation(text("idempotency-key")?),
            account: text("redrive-key")?.to_owned(),
            version: text("redrive-version")?.parse().ok()?,
            amount: body.trim().parse().ok()?,
        })
    }

    fn apply(&self, database: &mut Connection) -> rusqlite::Result<Answer> {
        let Self {
            operation,
            account,
            version,
            amount,
        } = self;
        let transaction = database.transaction_with_behavior(TransactionBehavior::Immediate)?;
        // Check before the fence: a repeated call gets its original response, even after newer
        // versions.
        if let Some(receipt) = receipt(&transaction, operation)? {
            return Ok((StatusCode::OK, receipt));
        }
        let booked =
            transaction.query_row(BOOK, (account, version, amount), |row| row.get::<_, i64>(0));
        let Some(balance) = booked.optional()? else {
            return Ok((
                StatusCode::CONFLICT,
                format!("version `{version}` is not newer than the account's"),
            ));
        };
        let receipt = format!("balance {balance}");
        transaction.execute(
            "INSERT INTO inbox (operation, receipt) VALUES (?1, ?2)",
            (operation, &receipt),
        )?;
        transaction.commit()?;
        Ok((StatusCode::OK, receipt))
    }
}

/// The stored response, if this operation was applied.
fn receipt(database: &Connection, operation: &[u8]) -> rusqlite::Result<Option<String>> {
    database
        .query_row(
            "SELECT receipt FROM inbox WHERE operation = ?1",
            [operation],
            |row| row.get(0),
        )
        .optional()
}

/// An operation ID is arbitrary bytes. The URL escapes more of them than the header does, so both
/// are decoded.
fn operation(encoded: &str) -> Vec<u8> {
    percent_decode_str(encoded).collect()
}

/// redrive retries after a 503, which is safe even if the commit's result is unknown.
fn unavailable(error: rusqlite::Error) -> Answer {
    (
        StatusCode::SERVICE_UNAVAILABLE,
        format!("the database failed: {error}"),
    )
}
