//! The parts of [Kafka's protocol](https://kafka.apache.org/protocol) that the tests' proxies need.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::kafka::BROKER_TIMEOUT;

pub const PRODUCE: i16 = 0;
pub const METADATA: i16 = 3;
pub const INIT_PRODUCER_ID: i16 = 22;
pub const ADD_PARTITIONS_TO_TXN: i16 = 24;
pub const ADD_OFFSETS_TO_TXN: i16 = 25;
/// A producer's commit or abort.
pub const END_TXN: i16 = 26;
pub const WRITE_TXN_MARKERS: i16 = 27;
pub const TXN_OFFSET_COMMIT: i16 = 28;

/// The addresses of three brokers end within this many bytes of a response's start or end.
const ADDRESSES_WITHIN: usize = 128;

/// A request with its parsed header.
#[derive(Clone, Debug)]
pub struct Request {
    pub api: i16,
    pub correlation: i32,
    pub client_id: String,
    version: i16,
    frame: Vec<u8>,
    after_client_id: usize,
}

impl Request {
    /// In a flexible version, `body` starts with the tagged fields of the header.
    pub fn new(api: i16, version: i16, body: &[u8]) -> io::Result<Self> {
        let correlation = 1_i32.to_be_bytes();
        let header = [&api.to_be_bytes()[..], &version.to_be_bytes(), &correlation].concat();
        Self::parse([&header, &string("raw")?, body].concat())
    }

    pub fn read(from: &mut impl Read) -> io::Result<Self> {
        Self::parse(read_frame(from)?)
    }

    fn parse(frame: Vec<u8>) -> io::Result<Self> {
        let mut fields = Fields::of(&frame);
        let mut header = || Some((fields.i16()?, fields.i16()?, fields.i32()?));
        let (api, version, correlation) = header().ok_or(io::ErrorKind::InvalidData)?;
        let client_id = fields.string().unwrap_or_default().to_owned();
        let after_client_id = frame.len() - fields.rest.len();
        Ok(Self {
            api,
            correlation,
            client_id,
            version,
            frame,
            after_client_id,
        })
    }

    pub fn write(&self, to: &mut impl Write) -> io::Result<()> {
        write_frame(to, &self.frame)
    }

    /// Sends the request on a connection of its own, and returns the response.
    pub fn send_to(&self, broker: SocketAddr) -> io::Result<Vec<u8>> {
        let mut connection = TcpStream::connect(broker)?;
        connection.set_read_timeout(Some(BROKER_TIMEOUT))?;
        self.write(&mut connection)?;
        read_frame(&mut connection)
    }

    /// The transactional id and the fields after it, if the request is part of a transaction.
    pub fn transactional(&self) -> Option<(&str, Fields<'_>)> {
        let first_flexible_version = match self.api {
            PRODUCE => 9,
            ADD_PARTITIONS_TO_TXN | ADD_OFFSETS_TO_TXN | END_TXN | TXN_OFFSET_COMMIT => 3,
            _ => return None,
        };
        let mut fields = Fields::of(self.frame.get(self.after_client_id..)?);
        if self.version >= first_flexible_version {
            fields.is_flexible = true;
            // The header has no tagged fields.
            fields.varint()?;
        }
        Some((fields.string()?, fields))
    }

    /// Whether this is an EndTxn that aborts. The result follows the producer id and the epoch.
    pub fn is_abort(&self) -> bool {
        let result = self
            .transactional()
            .and_then(|(_, fields)| fields.rest.get(8 + 2));
        self.api == END_TXN && result == Some(&0)
    }

    /// Replaces the group generation of a TxnOffsetCommit. Returns `None` if it has none.
    pub fn with_generation(&self, generation: i32) -> Option<Self> {
        let (_, mut fields) = self.transactional()?;
        if self.api != TXN_OFFSET_COMMIT || !fields.is_flexible {
            return None;
        }
        let _group_and_producer = (fields.string()?, fields.i64()?, fields.i16()?);
        let at = self.frame.len() - fields.rest.len();
        let mut changed = self.clone();
        let place = changed.frame.get_mut(at..at + 4)?;
        place.copy_from_slice(&generation.to_be_bytes());
        Some(changed)
    }
}

/// Reads the fields of a message in order.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a> {
    rest: &'a [u8],
    is_flexible: bool,
}

impl<'a> Fields<'a> {
    /// For a version that is not flexible.
    pub const fn of(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            is_flexible: false,
        }
    }

    pub fn i16(&mut self) -> Option<i16> {
        self.take().map(i16::from_be_bytes)
    }

    pub fn i32(&mut self) -> Option<i32> {
        self.take().map(i32::from_be_bytes)
    }

    pub fn i64(&mut self) -> Option<i64> {
        self.take().map(i64::from_be_bytes)
    }

    /// Returns `None` for a null string too.
    pub fn string(&mut self) -> Option<&'a str> {
        let length = if self.is_flexible {
            self.varint()?.checked_sub(1)?
        } else {
            self.i16()?.try_into().ok()?
        };
        str::from_utf8(self.rest.split_off(..length)?).ok()
    }

    fn varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in (0..32).step_by(7) {
            let [byte] = self.take()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.rest.split_off(..N)?.try_into().ok()
    }
}

/// Puts the addresses of proxies into responses, so that clients stay on the proxies.
#[derive(Debug, Default)]
pub struct Redirects(Vec<(Vec<u8>, Vec<u8>)>);

impl Redirects {
    /// Both addresses must have the same host.
    pub fn add(&mut self, broker: SocketAddr, proxy: SocketAddr) {
        let encoded = |address: SocketAddr| {
            let port = i32::from(address.port()).to_be_bytes();
            [address.ip().to_string().as_bytes(), &port].concat()
        };
        self.0.push((encoded(broker), encoded(proxy)));
    }

    /// Metadata and FindCoordinator responses name brokers at their start. Produce and Fetch
    /// responses name new leaders at their end (KIP-951).
    pub fn apply(&self, response: &mut [u8]) {
        let head = 0..response.len().min(ADDRESSES_WITHIN);
        let tail = response
            .len()
            .saturating_sub(ADDRESSES_WITHIN)
            .max(head.end)..response.len();
        for at in head.chain(tail) {
            for (broker, proxy) in &self.0 {
                if let Some(place) = response.get_mut(at..at + broker.len())
                    && place == broker
                {
                    place.copy_from_slice(proxy);
                }
            }
        }
    }
}

/// Reads one length-prefixed frame.
pub fn read_frame(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    from.read_exact(&mut size)?;
    let mut frame = vec![0; usize::try_from(i32::from_be_bytes(size)).map_err(io::Error::other)?];
    from.read_exact(&mut frame)?;
    Ok(frame)
}

pub fn write_frame(to: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    let size = i32::try_from(frame.len()).map_err(io::Error::other)?;
    to.write_all(&[&size.to_be_bytes(), frame].concat())
}

/// Encodes a string.
pub fn string(text: &str) -> io::Result<Vec<u8>> {
    let length = i16::try_from(text.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes(), text.as_bytes()].concat())
}

/// Encodes a string of less than 127 bytes for a flexible version.
pub fn compact_string(text: &str) -> io::Result<Vec<u8>> {
    let length = i8::try_from(text.len() + 1).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes(), text.as_bytes()].concat())
}
