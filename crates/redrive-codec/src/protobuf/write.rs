//! Encodes JSON as Protobuf: the inverse of [`Message::to_json`](super::Message::to_json).

use prost_reflect::DynamicMessage;
use prost_reflect::prost::Message as _;

use super::ProtobufSchema;
use crate::frame::Frame;

impl ProtobufSchema {
    /// Returns a body for `frame`, with the same message type. The error never quotes a value.
    pub(crate) fn write(&self, frame: &Frame, json: &[u8]) -> Result<Vec<u8>, String> {
        let (kind, rest) = self
            .message(frame.in_header.as_ref().unwrap_or(&frame.body))
            .ok_or("the original's message indexes match no message")?;
        let indexes = match frame.in_header {
            Some(_) => None,
            None => frame.body.strip_suffix(rest),
        };
        let mut parser = serde_json::Deserializer::from_slice(json);
        let message = DynamicMessage::deserialize(kind.clone(), &mut parser)
            .and_then(|message| parser.end().map(|()| message))
            .map_err(|error| {
                format!(
                    "it should be the JSON of a `{}` (error at line {}, column {})",
                    kind.full_name(),
                    error.line(),
                    error.column()
                )
            })?;
        Ok([indexes.unwrap_or_default(), &message.encode_to_vec()].concat())
    }
}
