//! Finds the topics for which a glob of `sources` or `exclude-sources` may not do what was meant.

use redrive_core::config::sources::{Sources, TopicPattern};
use redrive_core::record::position::TopicName;
use regex_lite::Regex;

/// The warning about an existing topic. Listing the topic by name settles it.
pub(super) fn warning(pipeline: &str, sources: &Sources, topic: &str) -> Option<String> {
    let list = &sources.list;
    let what = if sources.skips(topic) {
        format!("is named like an internal topic of redrive, so pipeline `{pipeline}` skips it")
    } else if sources.matches_by_glob(topic) {
        let glob = find_as_regex(&list.exclude, topic)?;
        format!(
            "is read by pipeline `{pipeline}`: `{glob}` would exclude it as a regular expression, but is a glob"
        )
    } else {
        let is_excluded = list.exclude.iter().any(|pattern| pattern.matches(topic));
        if is_excluded || list.contains(topic) || sources.is_internal(&TopicName::new(topic)) {
            return None;
        }
        let glob = find_as_regex(&list.include, topic)?;
        format!(
            "is not read by pipeline `{pipeline}`: `{glob}` would match it as a regular expression, but is a glob"
        )
    };
    Some(format!(
        "{what}; add its name to `sources` or `exclude-sources`"
    ))
}

/// The first glob that matches the whole name if it is read like Kafka Connect's `topics.regex`.
fn find_as_regex<'a>(patterns: &'a [TopicPattern], topic: &str) -> Option<&'a TopicPattern> {
    let mut globs = patterns.iter().filter(|pattern| pattern.name().is_none());
    globs.find(|glob| Regex::new(&format!("^(?:{glob})$")).is_ok_and(|regex| regex.is_match(topic)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::config::sources::TopicList;

    fn warned(include: &[&str], exclude: &[&str]) -> Vec<&'static str> {
        let patterns = |texts: &[&str]| texts.iter().copied().map(TopicPattern::new).collect();
        let list = TopicList {
            include: patterns(include),
            exclude: patterns(exclude),
        };
        let sources = Sources::new(list, "payroll.p.sources");
        let mut topics = vec!["pay", "pay.us", "pay_eu", "payroll.p.dlq", "repay"];
        topics.retain(|topic| {
            warning("p", &sources, topic).is_some_and(|text| text.contains("regular expression"))
        });
        topics
    }

    #[test]
    fn a_topic_that_only_a_regular_expression_would_match_is_named_until_it_is_listed() {
        assert_eq!(warned(&["pay.*"], &[]), ["pay", "pay_eu"]);
        assert_eq!(warned(&[".*"], &["pay*"]), ["repay"]);
        assert_eq!(warned(&["pay.*", "pay"], &["pay_eu"]), [""; 0]);
        assert_eq!(warned(&["pay*", "*.us", "pay.eu"], &[]), [""; 0]);
    }

    #[test]
    fn a_topic_that_only_a_regular_expression_would_exclude_is_named_until_it_is_listed() {
        assert_eq!(warned(&["*"], &["pay.*"]), ["pay", "pay_eu"]);
        assert_eq!(warned(&["*", "pay"], &["pay.*", "pay_eu"]), [""; 0]);
    }
}
