//! The reasons for which a replay leaves records out, each with its next step.

use std::collections::BTreeMap;

use redrive_core::text::count::agreeing;

/// The record changed or was deleted after planning.
pub(super) const CHANGED: &str = "changed";
pub(super) const CLAIMED: &str = "claimed";
/// The referenced payload is deleted.
pub(super) const EVIDENCE_LOST: &str = "evidence-lost";
/// The case may already be recovered or closed.
pub(super) const HISTORY_LOST: &str = "history-lost";
pub(super) const LIMIT: &str = "limit";
pub(super) const MAX_REPLAYS: &str = "max-replays";
/// The key is in another task than the case.
pub(super) const MOVED: &str = "moved";
pub(super) const NOT_READ_YET: &str = "not-read-yet";
pub const OVERTAKEN: &str = "overtaken";
/// The replay topic rejected the record.
pub(super) const REFUSED: &str = "refused";
pub(super) const UNORDERED: &str = "unordered";

/// Explains a skip reason.
pub fn describe_skip_reason(why: &str) -> &'static str {
    match why {
        "replaying" => "another replay is sending them; `dlq jobs ls` lists the jobs",
        CLAIMED => {
            "another operator has claimed them; `dlq show` prints the owner, `dlq release` releases the claim"
        }
        "finished" => {
            "they are replayed or closed; a record that failed again has a new case, which `dlq ls` lists"
        }
        MAX_REPLAYS => {
            "they were replayed `max-replays` times; --ignore-max-replays sends them again, and `dlq close` gives them up"
        }
        OVERTAKEN => {
            "they could overwrite a later record of their key; --send-overtaken sends them anyway (with a guard, --force-version)"
        }
        "other-group" => {
            "they are failures of another consumer group; if your consumer must get them, pass --reason other-group"
        }
        "repeat-failure" => {
            "they report the failure of a returned record, and are no new records; resend the first failure, or replay its case"
        }
        "bad-header-name" => {
            "a header name is not UTF-8; only `edit` sends them, without that header, and it needs `allow-edit`"
        }
        "dead-letter" => "they are dead letters with unfinished cases; send them with `dlq replay`",
        EVIDENCE_LOST => {
            "their value was stored only in the source topic, which has deleted it, or has it at another offset since a failover; `dlq close` gives them up"
        }
        HISTORY_LOST => {
            "the cases topic has lost their history, so they may already be replayed or closed; check the audit topic, then pass --ignore-lost-history"
        }
        MOVED => {
            "their key is in another task than their case; if the source has just grown, repeat the command when `redrive status` no longer reports that, and otherwise use `export` and `import` to send them there"
        }
        UNORDERED => {
            "their keys may have later records in another partition, the input topic has no copies of them, or `order.key` is in the value; --force-version sends them"
        }
        NOT_READ_YET => "the pipeline has not read them yet, and will handle them itself",
        REFUSED => "the replay topic rejects them",
        LIMIT => {
            "they are beyond --limit, or need a later record of their key that is; a higher limit sends them"
        }
        "there-already" => "they are dead letters of this pipeline already",
        _ => "they were changed or deleted after the replay started",
    }
}

/// The refusal of a plan that leaves out all of its `matched` records.
pub(super) fn all_excluded(matched: u64, left_out: &BTreeMap<&'static str, u64>) -> String {
    let causes = left_out.iter().map(|(why, count)| format!("{count} {why}"));
    let causes = Vec::from_iter(causes).join(", ");
    let all = if matched == 1 { "" } else { "all " };
    let records = agreeing(matched, "matching record is", "matching records are");
    let hint = |why: &&str| format!("\nhint: {why}: {}", describe_skip_reason(why));
    let hints: String = left_out.keys().map(hint).collect();
    format!("{all}{records} excluded: {causes}{hints}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_each_cause_and_its_next_step() {
        let refusal = all_excluded(3, &[(MAX_REPLAYS, 1), (OVERTAKEN, 2)].into());
        let lines = Vec::from_iter(refusal.lines());
        assert_eq!(
            lines[0],
            "all 3 matching records are excluded: 1 max-replays, 2 overtaken"
        );
        assert!(lines[1].contains("--ignore-max-replays") && lines[1].contains("dlq close"));
        assert!(lines[2].contains("--send-overtaken"));
    }
}
