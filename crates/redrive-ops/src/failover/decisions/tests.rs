use std::time::Duration;

use redrive_core::operator::case::{CaseChangeInfo, Holder};
use redrive_core::record::position::Offset;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use super::*;
use crate::dlq::dead_letter::origin_headers;
use crate::record::{header, record};

const TASK: Partition = Partition(0);
const BORN: Timestamp = Timestamp::from_millis(1_000_500);

/// What a mirror has of one record with the value `bad`.
#[derive(Default)]
struct Mirrored {
    steps: Vec<Step>,
    requests: Vec<Record>,
    letters: Vec<Record>,
}

fn policy() -> Policy {
    let text = "edition = 2\napp = 'shop'\nkafka.bootstrap = ['127.0.0.1:1']\n\
                [pipeline.orders]\nsource = 'orders'\nstart = 'earliest'\nhandler.passthrough = {}\n\
                retry.tiers = ['10m']";
    let topology = Topology::compile(text, "f", &Process).unwrap();
    topology.pipelines[0].policy.clone()
}

fn case(number: u32) -> CaseId {
    let origin = Origin::read("orders/0/7").unwrap();
    CaseId { origin, number }
}

fn copy(value: &'static str) -> Record {
    let mut headers = origin_headers(&case(1).origin, BORN).to_vec();
    headers.push(header(name::EVENT_ID, "order-7"));
    record(BORN, Some("k".into()), Some(value.into()), headers)
}

impl Mirrored {
    /// Every dead letter but the first is that of a replay.
    fn letter(mut self, number: u32, value: &'static str, reason: &str) -> Self {
        let mut letter = copy(value);
        letter.headers.push(header(name::CASE, case(number)));
        letter.headers.push(header(name::REASON, reason));
        let replay = (number > 1).then(|| header(name::REPLAY_ID, "edit"));
        letter.headers.extend(replay);
        self.letters.push(letter);
        self
    }

    fn failed(self) -> Self {
        self.letter(1, "bad", "http-422")
    }

    /// The request to send `good` for the first case.
    fn edit(mut self) -> Self {
        let mut edit = copy("good");
        edit.headers.extend([
            header(name::CASE, case(1)),
            header(name::REPLAY_ID, "edit"),
            header(name::ERRAND, ReplayKind::Edit),
        ]);
        self.requests.push(edit);
        self
    }

    fn cancel(mut self) -> Self {
        let mut cancel = copy("bad");
        let errand = ReplayKind::Cancel("by oncall".to_owned());
        cancel.headers.push(header(name::ERRAND, errand));
        self.requests.push(cancel);
        self
    }

    /// `by` is `edit`, `replay`, or the name of the operator who closes the case.
    fn step(mut self, number: u32, state: State, by: &str) -> Self {
        let holder = ["edit", "replay"].contains(&by).then(|| Holder {
            name: by.into(),
            lease: Duration::ZERO,
        });
        let info = CaseChangeInfo {
            by: holder.is_none().then(|| by.to_owned()),
            note: (by == "edit").then(|| format!("{EDIT_NOTE} `replay/0/0`")),
            ..CaseChangeInfo::default()
        };
        let truncated = Timestamp::from_millis(1_000_000);
        let next = Case::open(BORN, truncated).next(state, holder, BORN);
        self.steps.push(Step::new(case(number), next, &info));
        self
    }

    fn decisions(self) -> Decisions {
        let policy = policy();
        let mut evidence = Evidence::new(&policy);
        for step in self.steps {
            evidence.add_step(step);
        }
        for request in self.requests {
            evidence.add_request(TASK, request);
        }
        for letter in self.letters {
            evidence.add_letter(TASK, letter);
        }
        evidence.into_decisions()
    }

    /// The decision on the source record, with the cause and the value of its stand-in.
    fn verdict(self) -> String {
        let decisions = self.decisions();
        let Some(decision) = decisions.of_source(&source("bad", "order-7"), |_| 1) else {
            return "repeat".to_owned();
        };
        let (word, import) = match &decision.kind {
            Kind::Corrected(import) => ("corrected", import),
            Kind::Edited { stand_in, .. } => ("edited", stand_in),
            Kind::Requested(import) => ("requested", import),
            Kind::Withheld => return "withheld".to_owned(),
        };
        let value = import.copy.value.as_deref().unwrap().escape_ascii();
        format!("{word}: {:?} {value}", import.cause)
    }
}

fn mirrored() -> Mirrored {
    Mirrored::default()
}

fn source(value: &'static str, id: &str) -> SourceRecord {
    SourceRecord {
        record: MirroredRecord {
            offset: Offset(0),
            timestamp: BORN,
            key: Some("k".into()),
            record_key: None,
            version: None,
            fingerprint: 0,
            proof: Proof::Missing,
        },
        contents: copies::contents(&policy(), &copy(value), BORN),
        born: BORN,
        has_portable_key: true,
        id: Id::of(id.as_bytes()),
        earlier_id: None,
        has_msk_header: false,
    }
}

#[test]
fn an_edit_is_found_whichever_topic_lags() {
    let recovered = || mirrored().step(1, State::Recovered, "edit");
    for (mirrored, verdict) in [
        (recovered().edit().failed(), "corrected: Corrected good"),
        (recovered().edit(), "corrected: Corrected good"),
        (recovered().failed(), "corrected: EditLost bad"),
        (mirrored().edit().failed(), "edited: Corrected good"),
        (mirrored().edit(), "requested: Corrected good"),
    ] {
        assert_eq!(mirrored.verdict(), verdict);
    }
}

#[test]
fn the_replay_of_a_failed_edit_has_the_corrected_value() {
    let failed = || mirrored().step(1, State::Failed, "edit").failed();
    let recovered = || failed().step(2, State::Recovered, "replay");
    for (mirrored, verdict) in [
        (
            failed().letter(2, "good", "timeout"),
            "edited: Corrected good",
        ),
        (
            recovered().letter(2, "good", "timeout"),
            "corrected: Corrected good",
        ),
        (recovered().edit(), "corrected: Corrected good"),
        (recovered(), "corrected: EditLost bad"),
    ] {
        assert_eq!(mirrored.verdict(), verdict);
    }
}

#[test]
fn a_record_that_was_recovered_with_its_own_value_may_repeat() {
    let recovered = || mirrored().step(1, State::Recovered, "replay");
    assert_eq!(recovered().failed().verdict(), "repeat");
    assert_eq!(recovered().edit().failed().verdict(), "repeat");
    let reopened = recovered().cancel().letter(1, "bad", "cancelled");
    assert_eq!(reopened.verdict(), "repeat");
}

#[test]
fn a_record_that_an_operator_has_closed_cancelled_or_given_up_never_repeats() {
    let closed = |state, by| mirrored().step(1, state, by).failed().verdict();
    assert_eq!(closed(State::WontFix, "oncall"), "withheld");
    assert_eq!(closed(State::Failed, "oncall"), "withheld");
    assert_eq!(closed(State::Duplicate, FAILOVER_REASON), "repeat");
    for reason in ["cancelled", "predecessor-dead"] {
        assert_eq!(mirrored().letter(1, "bad", reason).verdict(), "withheld");
    }
    assert_eq!(mirrored().cancel().verdict(), "requested: Cancelled bad");
}

#[test]
fn a_decision_does_not_cover_another_record_of_the_key_and_the_millisecond() {
    let closed = mirrored().step(1, State::WontFix, "oncall").failed();
    let closed = closed.decisions();
    let covers = |value, id, equal| closed.of_source(&source(value, id), |_| equal).is_some();
    assert!(covers("bad", "order-7", 2) && covers("bad", "changed", 1));
    assert!(!covers("bad", "order-8", 2) && !covers("other", "order-7", 1));

    let edited = mirrored().edit().decisions();
    assert!(
        edited
            .of_source(&source("other", "order-8"), |_| 1)
            .is_none()
    );
}

#[test]
fn only_an_unresolved_case_without_the_edited_value_is_warned_of() {
    let warnings = |mirrored: Mirrored| mirrored.decisions().warnings().count();
    assert_eq!(warnings(mirrored().edit().failed()), 1);
    let failed = mirrored().step(1, State::Failed, "edit").edit().failed();
    assert_eq!(warnings(failed.letter(2, "good", "timeout")), 0);
}
