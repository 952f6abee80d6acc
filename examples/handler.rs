//! A handler written in Rust. A topology selects it by name: `handler.rust = { name =
//! "apply-payment" }`.
//!
//! Try it with `cargo run --example handler -- TOPOLOGY`.

use std::process::ExitCode;

use redrive::{
    Class, Delivery, Handler, Handlers, Outcome, Process, ReasonName, Reload, Shutdown, Topology,
};

const NO_AMOUNT: ReasonName = ReasonName::from_static("no-amount");
const LEDGER_BUSY: ReasonName = ReasonName::from_static("ledger-busy");

/// Applies payments. The record value is an amount, and the output is a receipt.
struct ApplyPayment;

impl Handler for ApplyPayment {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        let value = delivery.envelope.value.as_deref().unwrap_or_default();
        let Some(amount) = std::str::from_utf8(value)
            .ok()
            .and_then(|text| text.parse::<u64>().ok())
        else {
            // A retry cannot help, so the record goes straight to the DLQ.
            return Outcome::failed(Class::Permanent, NO_AMOUNT, "the value is not an amount");
        };
        // Stable across attempts and crashes, so the ledger can use it as an idempotency key.
        let operation = delivery.envelope.operation_id();
        match apply(&operation, amount) {
            Ok(receipt) => Outcome::output(&delivery.envelope, Some(receipt.into())),
            // Retried in place first, then through the retry tiers.
            Err(why) => Outcome::failed(Class::Transient, LEDGER_BUSY, why),
        }
    }
}

/// A mock ledger, which is busy for multiples of 7.
fn apply(operation: &[u8], amount: u64) -> Result<String, &'static str> {
    let operation = String::from_utf8_lossy(operation);
    if amount.is_multiple_of(7) {
        Err("the ledger is busy")
    } else {
        Ok(format!("{operation}: {amount}"))
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args_os()
        .nth(1)
        .ok_or("usage: handler TOPOLOGY")?;
    let reload = Reload::on_sighup(file.as_ref(), Process)?;
    let topology = Topology::load(file.as_ref(), &Process)?;
    let handlers = Handlers::new().with("apply-payment", ApplyPayment);
    Ok(redrive::run_reloading(
        &topology,
        &handlers,
        "0",
        &Shutdown::on_signals()?,
        reload,
    )?)
}
