//! Sends each change of a plan as a validate-only request, since only the brokers know their ACLs
//! and policies.

use rdkafka::error::RDKafkaErrorCode;

use crate::admin::brokers::{Brokers, ValidateOnly};
use crate::admin::fallback::{self, Fallback, Leeway, is_about_settings};
use crate::admin::plan::{
    MAX_MESSAGE_BYTES, NewTopicSpec, PlannedChange, Problem, Raise, TopicAction, TopicPlan, grant,
};
use crate::client::error::AdminError;
use crate::client::raw::create::Refusal;
use crate::concurrent;

/// Adapts the changes to what the brokers accept, and refuses the others.
pub(super) fn validate_changes(brokers: &Brokers, plan: &mut TopicPlan) -> Result<(), AdminError> {
    let wanted = plan.clone();
    let mut refused = brokers.create_all(&wanted.creations(), ValidateOnly::Yes)?;
    refused.extend(brokers.grow_all(&wanted.growths(), ValidateOnly::Yes)?);
    let is_refused = |step: &&PlannedChange| {
        matches!(
            step.change,
            TopicAction::Create(_) | TopicAction::Grow { .. }
        ) && refused.contains_key(step.topic.as_str())
    };
    let steps = Vec::from_iter(wanted.steps().iter().filter(is_refused));
    let fallbacks = concurrent::try_map(&steps, |step| {
        if let TopicAction::Create(new) = &step.change {
            return creatable(brokers, &step.topic, new, &wanted.leeway(&step.topic));
        }
        let refusal = refused.get(step.topic.as_str()).cloned();
        Ok(Fallback::Refused(Vec::from_iter(refusal)))
    })?;
    for (PlannedChange { topic, .. }, fallback) in steps.into_iter().zip(fallbacks) {
        match fallback {
            Fallback::Accepted(new, warnings) => {
                plan.replace(topic, &TopicAction::Create(new));
                for warning in warnings {
                    plan.add_warning(topic, warning);
                }
            }
            Fallback::Refused(refusals) => plan.replace(topic, &refuse(&refusals)),
        }
    }
    let raises = plan.take_raises();
    let responses = brokers.raise_all(&raises, ValidateOnly::Yes)?;
    for (raise, response) in raises.into_iter().zip(responses) {
        match response {
            Ok(()) => plan.add_raise(raise),
            Err(refusal) => adapt_raise(brokers, plan, raise, refusal)?,
        }
    }
    Ok(())
}

/// Returns the closest topic to `wanted` that the brokers would create.
pub(super) fn creatable(
    brokers: &Brokers,
    topic: &str,
    wanted: &NewTopicSpec,
    leeway: &Leeway,
) -> Result<Fallback, AdminError> {
    fallback::search(wanted, leeway, |new| {
        brokers.create(topic, new, ValidateOnly::Yes)
    })
}

/// Returns the error for a change that the brokers did not apply.
pub(super) fn error(topic: &str, refusals: &[Refusal]) -> AdminError {
    let Problem { text, hint } = problem(refusals);
    AdminError::Refused {
        topic: topic.to_owned(),
        detail: hint.map_or_else(|| text.clone(), |hint| format!("{text}\nhint: {hint}")),
    }
}

fn adapt_raise(
    brokers: &Brokers,
    plan: &mut TopicPlan,
    raise: Raise,
    refusal: Refusal,
) -> Result<(), AdminError> {
    let Raise {
        topic,
        setting,
        from,
        to,
        is_required,
    } = &raise;
    if *is_required {
        let problem = Problem {
            text: format!(
                "{}, and the brokers refuse the change: {refusal}",
                raise.shortfall()
            ),
            hint: Some(format!("change `{setting}` of the topic")),
        };
        plan.replace(topic, &TopicAction::Refuse(vec![problem]));
        return Ok(());
    }
    if *setting != MAX_MESSAGE_BYTES {
        let text = format!(
            "{}; the topic's owner can change that: {refusal}",
            raise.shortfall()
        );
        plan.add_warning(topic, text);
        return Ok(());
    }
    let least = plan.leeway(topic).least_bytes;
    let least = least.and_then(|bytes| i64::try_from(bytes).ok());
    let least = least.unwrap_or(*to).min(*to);
    let smaller = Raise {
        to: least,
        ..raise.clone()
    };
    if *from < least {
        if least == *to || brokers.raise(&smaller, ValidateOnly::Yes)?.is_err() {
            let hint = if is_about_settings(&refusal) {
                "lower the source's limit, or accept this one under `topics.config`".to_owned()
            } else {
                grant("ALTER_CONFIGS on the topic, or have its owner raise the limit")
            };
            let problem = Problem {
                text: format!("cannot raise `{MAX_MESSAGE_BYTES}` from {from} to {to}: {refusal}"),
                hint: Some(hint),
            };
            plan.replace(topic, &TopicAction::Refuse(vec![problem]));
            return Ok(());
        }
        plan.add_raise(smaller);
    }
    let wanted = to.to_string();
    let used = least.max(*from).to_string();
    let warning = fallback::warning(MAX_MESSAGE_BYTES, &wanted, Some(&used), &refusal);
    plan.add_warning(topic, warning);
    Ok(())
}

fn refuse(refusals: &[Refusal]) -> TopicAction {
    TopicAction::Refuse(vec![problem(refusals)])
}

fn problem(refusals: &[Refusal]) -> Problem {
    let messages: Vec<_> = refusals.iter().map(Refusal::to_string).collect();
    let hint = refusals.last().and_then(|refusal| {
        if is_about_settings(refusal) {
            Some(
                "choose an accepted value with `topics.config`, `topics.replication`, \
                 `topics.tier-retention` or `dead-letter.retention`"
                    .to_owned(),
            )
        } else if refusal.code == RDKafkaErrorCode::InvalidReplicationFactor {
            Some("change `topics.replication`".to_owned())
        } else if matches!(
            refusal.code,
            RDKafkaErrorCode::TopicAuthorizationFailed
                | RDKafkaErrorCode::ClusterAuthorizationFailed
        ) {
            Some(grant(
                "the provisioner's ACLs, or hand `redrive topics export` to the topics' owner",
            ))
        } else {
            None
        }
    });
    Problem {
        text: format!("the brokers refuse the change: {}", messages.join("; ")),
        hint,
    }
}
