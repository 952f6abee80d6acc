//! Keeps equal keys of different source topics apart, in a pipeline with `sources`.

use bytes::Bytes;

/// No topic name has this byte. It is stored in the state topic.
const SEPARATOR: u8 = b'/';

/// The order key of the engine and the state topic: `topic/key`.
pub fn join(topic: &str, key: &[u8]) -> Bytes {
    [topic.as_bytes(), &[SEPARATOR], key].concat().into()
}

/// The topic and the key of a [joined](join) key.
pub fn split(joined: &[u8]) -> Option<(&str, &[u8])> {
    let (topic, rest) =
        joined.split_at_checked(joined.iter().position(|byte| *byte == SEPARATOR)?)?;
    Some((str::from_utf8(topic).ok()?, rest.get(1..)?))
}
