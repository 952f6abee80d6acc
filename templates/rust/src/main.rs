//! Stores each order once, however often redrive sends it.

use std::error::Error;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use rusqlite::Connection;
use serde::Deserialize;
use serde_json::{Value, json};

type Database = Arc<Mutex<Connection>>;
type Failure = (StatusCode, &'static str);

#[derive(Deserialize)]
struct Order {
    id: i64,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let app = Router::new()
        .route("/orders", post(accept))
        .with_state(open_database("orders.db")?);
    let port = std::env::var("PORT").unwrap_or_else(|_| "8080".to_owned());
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{port}")).await?;
    println!("listening on {}", listener.local_addr()?);
    Ok(axum::serve(listener, app).await?)
}

fn open_database(path: &str) -> rusqlite::Result<Database> {
    let db = Connection::open(path)?;
    db.execute_batch(
        "CREATE TABLE IF NOT EXISTS orders (idempotency_key TEXT PRIMARY KEY, id INTEGER NOT NULL)",
    )?;
    Ok(Arc::new(Mutex::new(db)))
}

// The `Json` extractor would reject a record that is not JSON with 415, which redrive retries.
async fn accept(
    State(db): State<Database>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Value>, Failure> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let key = header("Idempotency-Key")
        .ok_or((StatusCode::BAD_REQUEST, "missing Idempotency-Key header"))?
        .to_owned();
    let order = serde_json::from_slice::<Order>(&body)
        .ok()
        .filter(|order| order.id > 0)
        .ok_or((
            StatusCode::UNPROCESSABLE_ENTITY,
            "expected a JSON object with a positive integer id",
        ))?;

    // BEGIN simulated failures: delete this block after the first run.
    let fields: Value = serde_json::from_slice(&body).unwrap_or_default();
    if fields["simulate"] == "outage" && header("Redrive-Attempt") == Some("1") {
        return Err((StatusCode::SERVICE_UNAVAILABLE, "simulated outage"));
    }
    if fields["simulate"] == "bug" && header("Redrive-Replay-Id").is_none() {
        return Err((StatusCode::UNPROCESSABLE_ENTITY, "simulated bug"));
    }
    // END simulated failures

    let id = tokio::task::spawn_blocking(move || store(&db, &key, &order))
        .await
        .map_err(internal_error)?
        .map_err(internal_error)?;
    Ok(Json(json!({ "accepted": id })))
}

/// A repeated call has the same key, so it inserts nothing and returns the stored order.
fn store(db: &Database, key: &str, order: &Order) -> rusqlite::Result<i64> {
    let db = db.lock().expect("an earlier call panicked");
    db.execute(
        "INSERT INTO orders VALUES (?, ?) ON CONFLICT DO NOTHING",
        (key, order.id),
    )?;
    db.query_row(
        "SELECT id FROM orders WHERE idempotency_key = ?",
        [key],
        |row| row.get(0),
    )
}

fn internal_error(error: impl Error) -> Failure {
    eprintln!("storing an order: {error}");
    (StatusCode::INTERNAL_SERVER_ERROR, "cannot store the order")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_repeated_call_stores_the_order_once() {
        let db = open_database(":memory:").unwrap();
        for _ in 0..2 {
            let Json(response) = call(&db, r#"{"id": 1}"#).await.unwrap();
            assert_eq!(response, json!({ "accepted": 1 }));
        }
        assert_eq!(count_orders(&db), 1);
    }

    #[tokio::test]
    async fn an_invalid_order_is_rejected() {
        let db = open_database(":memory:").unwrap();
        for body in [r#"{"id": "one"}"#, "{}", "not JSON"] {
            let (status, _) = call(&db, body).await.unwrap_err();
            assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY, "{body}");
        }
        assert_eq!(count_orders(&db), 0);
    }

    async fn call(db: &Database, body: &'static str) -> Result<Json<Value>, Failure> {
        let mut headers = HeaderMap::new();
        headers.insert("idempotency-key", "orders/0/0".parse().unwrap());
        accept(State(db.clone()), headers, body.into()).await
    }

    fn count_orders(db: &Database) -> i64 {
        let db = db.lock().unwrap();
        db.query_row("SELECT count(*) FROM orders", [], |row| row.get(0))
            .unwrap()
    }
}
