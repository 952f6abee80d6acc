//! Plays a restarted transaction coordinator that has lost its leadership without knowing it:
//!
//! 1. It receives the EndTxn of a commit, but its successor never learns of the commit.
//! 2. It writes commit markers to some of the partitions.
//! 3. The successor, which is the real broker, aborts. Each partition keeps its first marker.
//!
//! A marker ends only the transaction of its producer id, and the coordinator epoch 0 fences no
//! coordinator. So other tests on the same broker are not affected.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use redrive_testkit::wire::{
    self, ADD_OFFSETS_TO_TXN, ADD_PARTITIONS_TO_TXN, END_TXN, Fields, Request, WRITE_TXN_MARKERS,
};

use super::fence;
use crate::leaders::{OFFSETS, partition_among};
use crate::proxy::{Interceptor, Verdict};

/// `offsets.topic.num.partitions` in `scripts/kafka`.
const OFFSETS_PARTITIONS: i32 = 5;

/// A topic and a partition.
type Place = (String, i32);

/// The outcome of a torn transaction's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offsets {
    Committed,
    Aborted,
}

/// A topic that the transaction must write to, and its outcome there. Other topics follow the
/// offsets.
#[derive(Clone, Debug)]
pub(super) enum Part {
    Same(String),
    Opposite(String),
    /// The transaction writes to several partitions, and the first has the opposite outcome.
    Split(String),
}

/// What the client learns about the commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// The broker aborts at once, as it would after the timeout, and reports a fenced producer.
    Fenced,
    /// The EndTxn and its repeats are dropped. A timeout or the next producer aborts.
    None,
}

/// It must see a transaction from its start, so it intercepts before it is told to [`Self::tear`].
#[derive(Debug, Default)]
pub(super) struct OutdatedCoordinator {
    /// Delays every EndTxn.
    round_trip: Duration,
    open: BTreeMap<Producer, BTreeSet<Place>>,
    plan: Option<(Offsets, Vec<Part>, Response)>,
    torn: Option<(Producer, Response)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Producer {
    id: i64,
    epoch: i16,
}

impl OutdatedCoordinator {
    pub(super) fn distant(round_trip: Duration) -> Self {
        Self {
            round_trip,
            ..Self::default()
        }
    }

    /// Tears the next commit that has offsets and all these parts.
    pub(super) fn tear(&mut self, offsets: Offsets, parts: Vec<Part>, response: Response) {
        self.plan = Some((offsets, parts, response));
        self.torn = None;
    }

    pub(super) const fn has_torn(&self) -> bool {
        self.torn.is_some()
    }

    fn on_end(&mut self, request: &Request, producer: Producer, broker: SocketAddr) -> Verdict {
        std::thread::sleep(self.round_trip);
        let places = self.open.remove(&producer).unwrap_or_default();
        if let Some((offsets, parts, response)) = &self.plan
            && !request.is_abort()
            && let Some(committed) = committed_places(places, *offsets, parts)
        {
            for place in &committed {
                write_commit_marker(producer, place, broker);
            }
            if *response == Response::Fenced {
                let (id, _) = request.transactional().unwrap();
                fence(id).send_to(broker).unwrap();
            }
            self.torn = Some((producer, *response));
            self.plan = None;
        }
        if self.torn == Some((producer, Response::None)) {
            Verdict::Drop
        } else {
            Verdict::Forward
        }
    }
}

impl Interceptor for OutdatedCoordinator {
    fn on_request(&mut self, request: &mut Request, broker: SocketAddr) -> Verdict {
        if ![ADD_PARTITIONS_TO_TXN, ADD_OFFSETS_TO_TXN, END_TXN].contains(&request.api) {
            return Verdict::Forward;
        }
        let (_, mut fields) = request.transactional().unwrap();
        let producer = Producer {
            id: fields.i64().unwrap(),
            epoch: fields.i16().unwrap(),
        };
        let added = match request.api {
            ADD_PARTITIONS_TO_TXN => added_partitions(fields).unwrap(),
            ADD_OFFSETS_TO_TXN => {
                let partition = partition_among(OFFSETS_PARTITIONS, fields.string().unwrap());
                vec![(OFFSETS.to_owned(), partition.unwrap())]
            }
            _ => return self.on_end(request, producer, broker),
        };
        self.open.entry(producer).or_default().extend(added);
        Verdict::Forward
    }
}

/// librdkafka sends version 0 of AddPartitionsToTxn.
fn added_partitions(mut fields: Fields<'_>) -> Option<Vec<Place>> {
    let mut places = Vec::new();
    for _ in 0..fields.i32()? {
        let topic = fields.string()?;
        for _ in 0..fields.i32()? {
            places.push((topic.to_owned(), fields.i32()?));
        }
    }
    Some(places)
}

/// Returns `None` if the transaction lacks offsets or one of the parts.
fn committed_places(
    mut places: BTreeSet<Place>,
    offsets: Offsets,
    parts: &[Part],
) -> Option<BTreeSet<Place>> {
    let of = |wanted: &str| {
        let found = Vec::from_iter(places.iter().filter(|(topic, _)| topic == wanted).cloned());
        (!found.is_empty()).then_some(found)
    };
    of(OFFSETS)?;
    let mut opposite = BTreeSet::new();
    for part in parts {
        match part {
            Part::Same(topic) => drop(of(topic)?),
            Part::Opposite(topic) => opposite.extend(of(topic)?),
            Part::Split(topic) => {
                let several = of(topic).filter(|found| found.len() > 1)?;
                opposite.extend(several.into_iter().next());
            }
        }
    }
    places.retain(|place| opposite.contains(place) == (offsets == Offsets::Aborted));
    Some(places)
}

/// Sends version 1 of WriteTxnMarkers, which is flexible.
fn write_commit_marker(producer: Producer, (topic, partition): &Place, broker: SocketAddr) {
    const ONE_ELEMENT: u8 = 2;
    const NO_TAGS: u8 = 0;
    const COMMIT: u8 = 1;
    let coordinator_epoch = 0_i32;
    let mut body = vec![NO_TAGS, ONE_ELEMENT];
    body.extend(producer.id.to_be_bytes());
    body.extend(producer.epoch.to_be_bytes());
    body.extend([COMMIT, ONE_ELEMENT]);
    body.extend(wire::compact_string(topic).unwrap());
    body.push(ONE_ELEMENT);
    body.extend(partition.to_be_bytes());
    body.push(NO_TAGS);
    body.extend(coordinator_epoch.to_be_bytes());
    body.extend([NO_TAGS, NO_TAGS]);
    let request = Request::new(WRITE_TXN_MARKERS, 1, &body).unwrap();
    let response = request.send_to(broker).unwrap();
    // The error code precedes the tagged fields of the partition, topic, marker and response.
    assert!(
        response.ends_with(&[0, 0, NO_TAGS, NO_TAGS, NO_TAGS, NO_TAGS]),
        "the marker for `{topic}/{partition}` is refused: {response:?}"
    );
}
