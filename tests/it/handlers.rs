//! The handlers, against real servers on this machine.

mod calls;
mod failures;
mod http2;
mod passthrough;
pub(crate) mod place;
mod rules;
mod server;
mod sharing;
pub(crate) mod tls;
mod token;
mod trace;
mod verify;
