//! The registry of Rust handlers.

use std::collections::BTreeMap;

use crate::{AnyHandler, Handler};

/// Rust handlers by name. A topology selects one with `handler.rust = { name = "…" }`.
///
/// ```
/// # mod redrive { pub use {redrive_core::failure::outcome::Outcome, redrive_handler::*}; }
/// use redrive::Handlers;
///
/// # struct Charge;
/// # impl redrive::Handler for Charge {
/// #     async fn handle(&self, _: redrive::Delivery) -> redrive::Outcome { redrive::Outcome::done() }
/// # }
/// let handlers = Handlers::new().with("charge", Charge);
/// assert!(handlers.find("charge").is_some());
/// ```
#[derive(Clone, Debug, Default)]
pub struct Handlers(BTreeMap<String, AnyHandler>);

impl Handlers {
    /// Creates an empty registry, which is enough for HTTP and passthrough handlers.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Adds a handler, replacing any with the same name.
    #[must_use]
    pub fn with(mut self, name: &str, handler: impl Handler) -> Self {
        self.0.insert(name.to_owned(), AnyHandler::new(handler));
        self
    }

    /// Looks up a handler by name.
    pub fn find(&self, name: &str) -> Option<&AnyHandler> {
        self.0.get(name)
    }

    /// The names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}
