//! Finds the source topics, and adopts those that are not copied yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;

use super::session::{RETRY_AFTER, Session};
use super::{Failure, TIMEOUT, backlog, growth, start};
use crate::admin::return_topic::ConsumerGroup;
use crate::client::offsets::{self, Place};
use crate::client::raw::{self, DescribedTopic};
use crate::restore::restorer::BackgroundResult;
use crate::transaction::producer::TransactionCallError;
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::worker::copier::{Beginning, Listed, PartitionFacts, Plan, Trouble};

/// How often the consumer's group is compared with the copied topics. Each check opens two clients.
const LIVE_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// The source topics in the cluster's metadata.
#[derive(Default)]
struct Survey {
    listed: BTreeMap<TopicName, Listed>,
    leaderless: BTreeSet<Place>,
}

impl Session<'_> {
    pub(super) fn discover(&mut self) -> Result<(), Failure> {
        let survey = self.survey()?;
        let now = self.context.now();
        for (name, listed) in &survey.listed {
            // The consumer's state of a topic would be that of its predecessor.
            if *self.seen.entry(name.clone()).or_insert(listed.id) != listed.id {
                return Err(Failure::Outdated);
            }
        }
        backlog::report_deleted(self.context, self.fetches.consumer(), &survey.listed)?;
        let log = &mut self.context.log;
        let named = self.context.named.iter();
        for name in named.filter(|name| !survey.listed.contains_key(*name)) {
            log.trouble(name, &Trouble::Missing, now);
        }
        log.discovered(survey.listed.keys().cloned().collect(), now);
        for name in BTreeSet::from_iter(survey.leaderless.iter().map(|(name, _)| name)) {
            log.trouble(name, &Trouble::Offline, now);
        }
        self.copier.held().for_each(|name| log.held(name, now));
        self.context
            .update_waits(|waits| waits.retain(|name, _| survey.listed.contains_key(name)));
        self.context.refusals.on_discovered(&survey.listed);
        self.refuse_live_topics(survey.listed.keys());
        let mut due = self.copier.discover(survey.listed.clone(), now);
        due.retain(|name| !self.waits_for_size_limit(name));
        backlog::track(self.context, &self.copier, &mut self.lookup, true);
        if due.is_empty() {
            return Ok(());
        }
        // The consumer has to know new partitions before it is asked about them.
        self.fetches.consumer().fetch_metadata(None, TIMEOUT)?;
        let plans = self.plan(&due, &survey)?;
        let forbidden = self.forbidden(&Vec::from_iter(plans.iter().map(|plan| &plan.topic)))?;
        let mut adopted = Vec::new();
        for plan in plans {
            if forbidden.contains(&plan.topic) {
                self.refuse(&plan.topic, &Trouble::Forbidden);
            } else {
                self.copier.adopt(plan.clone(), now);
                adopted.push(plan);
            }
        }
        self.transact(None)?;
        self.context
            .adopted
            .retain(|name, _| survey.listed.contains_key(name));
        for plan in &adopted {
            let id = self.copier.id_of(&plan.topic);
            self.context.adopted.insert(plan.topic.clone(), id);
            backlog::report_lost(self.context, &plan.topic, &plan.lost);
            if !plan.reset.is_empty() {
                (self.context.answer)(BackgroundResult::LostUncopied { records: 0 });
            }
            self.context.log.adopted(plan);
            self.context
                .update_waits(|waits| drop(waits.remove(&plan.topic)));
        }
        self.apply_fetch_changes()?;
        // Otherwise it would look for the leaders of new topics only after a second.
        self.fetches.consumer().fetch_metadata(None, TIMEOUT)?;
        Ok(())
    }

    fn survey(&mut self) -> Result<Survey, Failure> {
        let metadata = self.producer.client().fetch_metadata(None, TIMEOUT)?;
        let mut survey = Survey::default();
        let mut names = Vec::new();
        let known = std::mem::take(&mut self.matches);
        for topic in metadata.topics() {
            let name = TopicName::new(topic.name());
            let matches = known.get(&name).copied();
            let matches = matches.unwrap_or_else(|| self.context.sources.matches(topic.name()));
            self.matches.insert(name.clone(), matches);
            if !matches {
                continue;
            }
            let leaderless = topic
                .partitions()
                .iter()
                .filter(|partition| partition.leader() < 0);
            survey
                .leaderless
                .extend(leaderless.map(|partition| (name.clone(), Partition(partition.id()))));
            names.push(name);
        }
        // The list of all topics has no ids.
        for (name, found) in names.iter().zip(self.describe(&Vec::from_iter(&names))?) {
            if let DescribedTopic::There { id, partitions } = found {
                survey
                    .listed
                    .insert(name.clone(), Listed { id, partitions });
            }
        }
        Ok(survey)
    }

    /// Uses the producer, because the consumer's requests wait behind its fetches.
    pub(super) fn describe(&self, names: &[&TopicName]) -> Result<Vec<DescribedTopic>, Failure> {
        let mut found = Vec::new();
        for chunk in names.chunks(offsets::CHUNK) {
            found.extend(raw::topics_of(self.producer.client(), chunk, TIMEOUT)?);
        }
        Ok(found)
    }

    fn plan(&mut self, due: &[TopicName], survey: &Survey) -> Result<Vec<Plan>, Failure> {
        let count = |name: &TopicName| {
            survey
                .listed
                .get(name)
                .map_or(0, |listed| listed.partitions)
        };
        let all = due
            .iter()
            .flat_map(|name| offsets::places(name, count(name)));
        let mut places = Vec::from_iter(all);
        let mut stored = offsets::committed(self.fetches.consumer(), &places, TIMEOUT)?;
        places.retain(|place| !survey.leaderless.contains(place));
        let known: BTreeSet<_> = stored.keys().map(|(name, _)| name.clone()).collect();
        for name in &known {
            self.copier.remember(name, self.copier.id_of(name));
        }
        let follows_start = |(name, _): &&Place| {
            !known.contains(name) && self.copier.beginning(name) == Beginning::Start
        };
        let starting = Vec::from_iter(places.iter().filter(follows_start).cloned());
        let settings = &self.context.settings;
        let starts = start::resolve(self.fetches.consumer(), settings, &starting);
        // Topics that have offsets continue without their logs, as if those were offline.
        let mut logs = self.lookup.logs(settings, &places).unwrap_or_default();
        let mut live = self.live_topics(due.iter());
        // A failed check does not stop a topic that has passed it before.
        live.retain(|name, trouble| {
            !known.contains(name) || matches!(trouble, Trouble::ReadByConsumer)
        });
        let mut plans = Vec::new();
        for name in due {
            let facts = offsets::places(name, count(name)).map(|place| PartitionFacts {
                stored: stored.remove(&place),
                log: logs.remove(&place),
                start: starts.offsets.get(&place).copied(),
            });
            let facts = Vec::from_iter(facts);
            let refused = live
                .remove(name)
                .or_else(|| starts.refused.get(name).cloned());
            let plan = refused.map_or_else(|| self.copier.plan(name, &facts), Err);
            if matches!(plan, Err(Trouble::PastEnd(_))) && self.forbidden(&[name])?.is_empty() {
                self.copier.note_past_end(name, &facts);
            }
            let settings = &self.context.settings;
            let limit = self.context.limits.get(name);
            let plan = plan.and_then(|plan| {
                let inspect = |fit| growth::inspect(settings, name, &facts, fit).ok();
                plan.keeping_tasks(&settings.pipeline.policy, limit, inspect)
            });
            match plan {
                Ok(plan) => plans.push(plan),
                Err(trouble) => self.refuse(name, &trouble),
            }
        }
        Ok(plans)
    }

    /// Stops copying the topics that the team's own consumer has begun to read.
    fn refuse_live_topics<'a>(&mut self, listed: impl Iterator<Item = &'a TopicName>) {
        let now = self.context.now();
        if now < self.live_check_at {
            return;
        }
        self.live_check_at = now.plus(LIVE_CHECK_INTERVAL);
        let copied = listed.filter(|name| self.copier.positions(name).next().is_some());
        let live = self.live_topics(copied);
        for (name, trouble) in live {
            if matches!(trouble, Trouble::ReadByConsumer) {
                self.refuse(&name, &trouble);
            }
        }
    }

    /// Those of `topics` that a glob matches, and that the team's own consumer reads or may read. It would
    /// get each of their records twice.
    fn live_topics<'a>(
        &self,
        topics: impl Iterator<Item = &'a TopicName>,
    ) -> BTreeMap<TopicName, Trouble> {
        let settings = &self.context.settings;
        let mut names = BTreeSet::from_iter(topics.cloned());
        names.retain(|name| self.context.sources.matches_by_glob(name.as_str()));
        if names.is_empty() {
            return BTreeMap::new();
        }
        let read = ConsumerGroup::read(&settings.kafka, &settings.pipeline, |name| {
            names.contains(name)
        });
        let (refused, trouble) = match read {
            Ok(group) => (
                group.map(|group| group.topics()).unwrap_or_default(),
                Trouble::ReadByConsumer,
            ),
            Err(why) => {
                let detail = format!("cannot check whether the consumer reads this topic: {why}");
                (names.clone(), Trouble::Unreadable(detail))
            }
        };
        let refused = refused.intersection(&names);
        refused
            .map(|name| (name.clone(), trouble.clone()))
            .collect()
    }

    /// The topics whose offsets would fail a transaction. The error does not name them, so they are
    /// found by bisection.
    fn forbidden(&self, topics: &[&TopicName]) -> Result<BTreeSet<TopicName>, Failure> {
        let mut forbidden = BTreeSet::new();
        let mut open = Vec::from_iter(topics.chunks(offsets::CHUNK));
        while let Some(topics) = open.pop() {
            let first = rdkafka::Offset::Offset(0);
            let list = offsets::list_at(topics.iter().map(|topic| (*topic, Partition(0), first)))?;
            match self.producer.validate_offsets(&list, &self.group, TIMEOUT) {
                Err(TransactionCallError::Abort {
                    code: RDKafkaErrorCode::TopicAuthorizationFailed,
                    ..
                }) => match topics {
                    [topic] => forbidden.extend([(*topic).clone()]),
                    _ => open.extend(topics.chunks(topics.len().div_ceil(2))),
                },
                result => result?,
            }
        }
        Ok(forbidden)
    }

    pub(super) fn refuse(&mut self, name: &TopicName, trouble: &Trouble) {
        let now = self.context.now();
        self.context.log.trouble(name, trouble, now);
        if trouble.needs_operator() {
            let reason = trouble.to_string().replace("\nhint: ", "; ");
            self.context
                .update_waits(|waits| drop(waits.insert(name.clone(), reason)));
        }
        self.copier.suspend(name, now.plus(RETRY_AFTER));
    }
}
