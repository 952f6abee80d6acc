//! Selects the part of a value that `body = { json = "/pointer" }` sends.

use std::sync::Arc;

use crate::Delivery;
use redrive_core::failure::outcome::{Failure, Outcome, UNROUTABLE};
use redrive_core::record::decoded::AsJson;
use redrive_core::record::filter::json_at;
use redrive_core::record::pointer::Pointer;

/// Replaces the delivery's body. The error is the record's outcome. A tombstone stays one.
pub(super) fn select(pointer: Option<&Pointer>, delivery: &mut Delivery) -> Result<(), Outcome> {
    let Some((pointer, body)) = pointer.zip(delivery.body()) else {
        return Ok(());
    };
    let Some(part) = json_at(body, pointer).filter(|part| *part != "null") else {
        return Err(Outcome::Failed(Failure::new(
            UNROUTABLE,
            format!("cannot fill the body: field `{pointer}` is missing or null"),
        )));
    };
    delivery.json = Some(Arc::new(AsJson {
        key: delivery.json.as_ref().and_then(|json| json.key.clone()),
        value: body.slice_ref(part.as_bytes()),
    }));
    Ok(())
}
