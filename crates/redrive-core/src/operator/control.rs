//! Control requests from operators to a task's owner, and their responses.
//!
//! This module defines three formats: the request on the control lane, the response in the cases
//! topic, and the audit record. Parsing accepts any bytes: a malformed or unknown request becomes a
//! [`Refusal`]. The engine decides what a command does.

mod answer;
mod command;
mod reply;
mod request;

pub use answer::{Answer, Applied, BadAnswer, Decision, RequestStatus};
pub use command::{Command, CopyLimit};
pub use reply::{Reply, Trace, Withdrawal};
pub use request::{BadRequestId, Head, LONGEST_NAME, Refusal, Request, RequestId, is_name, read};

/// Truncates `text` to `most` bytes at a character boundary and replaces control characters with
/// spaces.
fn sanitize(text: &str, most: usize) -> String {
    let text = text
        .get(..text.floor_char_boundary(most))
        .unwrap_or_default();
    text.chars()
        .map(|letter| if letter.is_control() { ' ' } else { letter })
        .collect()
}

#[cfg(test)]
mod tests;
