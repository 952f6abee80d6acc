//! Notices when no first call succeeds.
//!
//! Calls are judged in the order of their starts. Failures are often faster than successes, so in
//! the order of completion any mix of the two begins with a run of failures.

use std::collections::VecDeque;
use std::time::Duration;

use redrive_core::time::Monotonic;

use crate::call::{CallKind, DestinationTicket};
use crate::dispatch::float;

/// The shortest run that is an outage, and the same if the handler says when it will be back.
const MIN_RUN: f64 = 20.0;
const MIN_ANNOUNCED_RUN: f64 = 4.0;

/// A run must also be this many times as long as the recent ones that were no outage.
const UNUSUAL: f64 = 3.0;

/// A run of this length is an outage, whatever is usual.
const MAX_RUN: f64 = 1_000.0;

/// The usual run halves in this time.
const HALF_LIFE: Duration = Duration::from_secs(60);

/// An outage that ends this soon was probably a run of bad records.
const FALSE_ALARM: Duration = Duration::from_secs(6);

/// Bounds the memory during a long outage.
const MAX_CALLS: usize = 16_384;

#[derive(Debug, Default)]
pub(in crate::dispatch) struct FailureRun {
    /// The calls that have started after the latest one that got a response.
    calls: VecDeque<CallState>,
    /// The number of the first of `calls`.
    first: usize,
    /// The longest recent run that was no outage, and when it ended.
    usual: (f64, Monotonic),
    outage: Option<Outage>,
    announcement: Option<Announcement>,
    /// Whether the handler has kept to its latest announcement.
    has_quota: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallState {
    InFlight(CallKind),
    Failed,
    /// A retry, or a call that has ended without showing whether the handler is up.
    Ignored,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    since: Monotonic,
    /// The length of the run by then.
    run: f64,
}

/// A `Retry-After`, after which no call has got a response.
#[derive(Clone, Copy, Debug)]
struct Announcement {
    call: usize,
    at: Monotonic,
    until: Monotonic,
}

impl FailureRun {
    /// Returns the number of the call. `kind` is `None` unless it is the first call of its record.
    pub(in crate::dispatch) fn start(&mut self, kind: Option<CallKind>) -> usize {
        if self.calls.len() == MAX_CALLS {
            self.forget(1);
        }
        let state = kind.map_or(CallState::Ignored, CallState::InFlight);
        self.calls.push_back(state);
        self.first + self.calls.len() - 1
    }

    /// A call has ended or was lost. [`Self::fail`] or [`Self::respond`] may follow.
    pub(in crate::dispatch) fn end(&mut self, number: usize) {
        if let Some(state) = self.calls.get_mut(number.wrapping_sub(self.first)) {
            *state = CallState::Ignored;
        }
    }

    /// A call has failed. The handler has asked to wait `until` then.
    pub(in crate::dispatch) fn fail(
        &mut self,
        call: DestinationTicket,
        until: Option<Monotonic>,
        now: Monotonic,
    ) {
        let index = call.number.wrapping_sub(self.first);
        let Some(state) = self.calls.get_mut(index) else {
            return;
        };
        let announced = until.map(|until| Announcement {
            call: call.number,
            at: now,
            until,
        });
        self.announcement = self
            .announcement
            .filter(|earlier| now < earlier.until)
            .or(announced);
        if !call.is_first || self.outage.is_some() {
            return;
        }
        *state = CallState::Failed;
        let least = until.map_or(MIN_RUN, |_| MIN_ANNOUNCED_RUN);
        let threshold = (self.usual_at(now) * UNUSUAL).clamp(least, MAX_RUN);
        // Failing keys get all calls while the others wait for their responses.
        let awaits_others = || self.calls.contains(&CallState::InFlight(CallKind::First));
        if float(self.calls.len()) < threshold
            || call.kind == CallKind::FailingKey && awaits_others()
        {
            return;
        }
        let has_ended = |state: &&CallState| !matches!(state, CallState::InFlight(_));
        let before = self.calls.range(..index).rev().take_while(has_ended);
        let start = index - before.count();
        let ended = self.calls.range(start..).take_while(has_ended);
        let run = float(ended.filter(|state| **state == CallState::Failed).count());
        if run >= threshold {
            // The success of a call from before the run does not end the outage.
            self.forget(start);
            self.outage = Some(Outage { since: now, run });
        }
    }

    /// A call has succeeded or was rejected permanently.
    pub(in crate::dispatch) fn respond(&mut self, call: DestinationTicket, now: Monotonic) {
        let index = call.number.wrapping_sub(self.first);
        if index >= self.calls.len() {
            return;
        }
        let announcement = self.announcement.take_if(|made| made.call < call.number);
        let is_as_announced = announcement.map(|Announcement { at, until, .. }| {
            // The header has whole seconds.
            until.since(now) <= (until.since(at) / 2).min(Duration::from_secs(1))
        });
        self.has_quota = is_as_announced.unwrap_or(self.has_quota);
        // First calls that fail while retries succeed were no run of bad records.
        let mut run = self.forget(index + 1) * f64::from(call.is_first);
        if let Some(outage) = self.outage.take() {
            let is_false = !is_as_announced.unwrap_or(now.since(outage.since) > FALSE_ALARM);
            // The next alarm then takes a run that is twice as long.
            run = outage.run * 2.0 / UNUSUAL * f64::from(is_false);
        }
        if run > 0.0 {
            self.usual = (self.usual_at(now).max(run), now);
        }
    }

    pub(in crate::dispatch) const fn declare_outage(&mut self, now: Monotonic) {
        self.outage = Some(Outage {
            since: now,
            run: 0.0,
        });
    }

    pub(in crate::dispatch) const fn is_outage(&self) -> bool {
        self.outage.is_some()
    }

    /// When the handler has said that it will be back, if it has kept to such a time before.
    pub(in crate::dispatch) fn quota_renews_at(&self) -> Option<Monotonic> {
        self.has_quota.then_some(self.announcement?.until)
    }

    /// Whether long runs of first calls have also failed before the latest response.
    pub(in crate::dispatch) fn follows_long_runs(&self, now: Monotonic) -> bool {
        self.usual_at(now) * UNUSUAL > MIN_RUN
    }

    /// An operator reports that the cause is fixed.
    pub(in crate::dispatch) fn clear(&mut self) {
        self.forget(self.calls.len());
        self.outage = None;
    }

    fn usual_at(&self, now: Monotonic) -> f64 {
        let (run, at) = self.usual;
        run / now.since(at).div_duration_f64(HALF_LIFE).exp2()
    }

    /// Drops the oldest calls. Returns the mean length of their runs, if those in flight succeed.
    fn forget(&mut self, count: usize) -> f64 {
        let mut failed = 0;
        let mut runs = 1;
        for state in self.calls.drain(..count) {
            failed += usize::from(state == CallState::Failed);
            runs += usize::from(matches!(state, CallState::InFlight(_)));
        }
        self.first += count;
        float(failed) / float(runs)
    }
}
