//! A summary in lines for people.

use std::fmt;
use std::time::Duration;

use super::backlog::{Forecast, Outlook};
use super::summary::{Calls, Hindered, Paused, Summary, Worker};
use crate::cli::task_list::named;
use crate::cli::versions::words::lasting;
use crate::core::limits::Share;
use crate::core::time::Timestamp;

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}  {}: {}", self.pipeline, <&str>::from(self.state), self.reason)?;
        let mut line = |label: &str, text: String| writeln!(f, "  {label:<10} {text}");
        for Paused { tasks, by, at, ticket } in &self.paused {
            let (by, ticket) = (behind(" by ", by.as_ref()), behind(", ticket ", ticket.as_ref()));
            line("paused", format!("{}{by}{}{ticket}", named(tasks), since(*at)))?;
        }
        for (label, groups) in [("blocked", &self.blocked), ("no status", &self.unanswered)] {
            for Hindered { tasks, why } in groups {
                line(label, format!("{}: {why}", named(tasks)))?;
            }
        }
        if !self.on_trial.is_empty() {
            line(
                "on trial",
                format!("{}: one record at a time, to find a lethal one", named(&self.on_trial)),
            )?;
        }
        for Worker { writer, tasks, breaker, open, since: at, calls } in &self.workers {
            let open = if *open { "open: " } else { "" };
            line("worker", format!("{writer}  {}  breaker {open}{breaker}{}", named(tasks), since(*at)))?;
            line("", calls.to_string())?;
        }
        self.together.iter().try_for_each(|calls| line("together", calls.to_string()))?;
        self.backlog.iter().try_for_each(|outlook| line("backlog", outlook.to_string()))?;
        self.backlog_error.iter().try_for_each(|why| line("backlog", format!("not known: {why}")))
    }
}

impl fmt::Display for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.rate.zip(self.tokens) {
            Some((rate, tokens)) => write!(f, "rate {rate:.2}/s, {tokens:.1} tokens")?,
            None => f.write_str("no rate")?,
        }
        let used = |share: Share| {
            let used = self.shares.get(share.as_str()).map_or(0.0, |used| used.per_second);
            format!("{} {used:.1}/s", share.as_str())
        };
        write!(f, "; used: {}", Share::ALL.map(used).join(", "))
    }
}

impl fmt::Display for Outlook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in the source", self.records)?;
        let Some(Forecast { arrivals_per_second, completions_per_second, drain_seconds }) = self.forecast
        else {
            return Ok(());
        };
        write!(f, "; {arrivals_per_second:.1}/s arrive, {completions_per_second:.1}/s are completed: ")?;
        match drain_seconds {
            Some(seconds) => write!(f, "drained in about {}", lasting(Duration::from_secs(seconds))),
            None => f.write_str("the slowest partition does not drain at this pace"),
        }
    }
}

fn since(millis: Option<i64>) -> String {
    behind(" since ", millis.map(|millis| Timestamp::from_millis(millis).to_rfc3339()))
}

fn behind(words: &str, value: Option<impl fmt::Display>) -> String {
    value.map(|value| format!("{words}{value}")).unwrap_or_default()
}
