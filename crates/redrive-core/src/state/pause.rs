//! The state entry of a paused task.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::state::value_of;
use crate::time::Timestamp;

/// The entry key: the parts `o` and `pause`.
pub const PAUSE_KEY: &[u8] = b"\0\0\0\x01o\0\0\0\x05pause";

/// The format version. The value is JSON.
const FORMAT: u8 = 1;

/// Who paused a task. The pause applies even if these details are unreadable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    /// The operator.
    pub by: Option<String>,
    /// When the pause was requested.
    pub at: Option<Timestamp>,
    /// The related ticket.
    pub ticket: Option<String>,
}

impl Pause {
    /// Encodes the value of the state entry.
    pub fn to_bytes(&self) -> Bytes {
        value_of(FORMAT, self.to_json().to_string())
    }

    pub(super) fn read(value: &[u8]) -> Self {
        let json = value
            .strip_prefix(&[FORMAT])
            .and_then(|text| serde_json::from_slice(text).ok());
        Self::from_json(&json.unwrap_or_default())
    }

    fn to_json(&self) -> Value {
        json!({ "by": self.by, "at": self.at.map(Timestamp::as_millis), "ticket": self.ticket })
    }

    fn from_json(json: &Value) -> Self {
        let text = |name| Some(json.get(name)?.as_str()?.to_owned());
        let at = json
            .get("at")
            .and_then(Value::as_i64)
            .map(Timestamp::from_millis);
        Self {
            by: text("by"),
            at,
            ticket: text("ticket"),
        }
    }
}
