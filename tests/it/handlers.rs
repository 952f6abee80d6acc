//! The handlers, against real servers on this machine.

mod calls;
mod connections;
mod failures;
mod http2;
mod messages;
mod passthrough;
pub(crate) mod place;
mod rules;
mod sharing;
pub(crate) mod tls;
mod token;
mod trace;
mod verify;

use redrive_testkit::server;
