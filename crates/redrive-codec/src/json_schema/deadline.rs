//! A time limit for validation. The validator cannot be cancelled, so a custom keyword in each subschema checks the clock and
//! unwinds once the time is used up.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::time::{Duration, Instant};

use jsonschema::{Keyword, ValidationError, ValidationOptions, Validator};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

const CHECKPOINT: &str = "x-redrive-checkpoint";

thread_local! {
    static BUDGET: Cell<Option<CpuBudget>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
struct CpuBudget {
    /// The thread's CPU time at which the budget is used up. A paused or throttled process must not fail a valid record.
    cpu_limit: Duration,
    /// The budget cannot be used up before this. Reading the CPU clock costs a system call.
    check_at: Instant,
}

/// The payload of the unwinding.
struct Expired;

/// Checks the clock, then applies a `pattern` if it has one.
struct DeadlineKeyword(Option<Validator>);

/// Runs a validation; `None` if its CPU time exceeds the limit.
pub(super) fn within<T>(limit: Duration, validate: impl FnOnce() -> T) -> Option<T> {
    // Unwinding would end a program that is built with `panic = "abort"`.
    BUDGET.set(cfg!(panic = "unwind").then(|| CpuBudget {
        cpu_limit: cpu_time() + limit,
        check_at: now() + limit,
    }));
    // A validator keeps no state between documents.
    let result = panic::catch_unwind(AssertUnwindSafe(validate));
    BUDGET.set(None);
    match result {
        Ok(result) => Some(result),
        Err(payload) if payload.is::<Expired>() => None,
        Err(payload) => panic::resume_unwind(payload),
    }
}

/// Validator options with the checkpoint keywords.
pub(super) fn options() -> ValidationOptions<'static> {
    // The `content` keywords are annotations, but the library asserts them in drafts 6 and 7 unless they are replaced.
    let options = [CHECKPOINT, "contentEncoding", "contentMediaType"]
        .into_iter()
        .fold(jsonschema::options(), |options, name| {
            options.with_keyword(name, |_, _, _| Ok(Box::new(DeadlineKeyword(None))))
        });
    // Custom keywords run last, so a slow pattern that fails would never reach a separate checkpoint.
    options.with_keyword("pattern", |_, pattern, _| {
        let build = |pattern: &Value| {
            jsonschema::options()
                .should_validate_formats(false)
                .build(&json!({ "pattern": pattern }))
        };
        // Java and JavaScript read the hyphen in `[\w-.]` as a literal. The library refuses it as a range.
        let validator = build(pattern).or_else(|error| {
            pattern
                .as_str()
                .and_then(|text| build(&text.replace(r"\w-", r"\w\-").into()).ok())
                .ok_or(error)
        })?;
        Ok(Box::new(DeadlineKeyword(Some(validator))))
    })
}

/// Adds the checkpoint keyword to a schema and its subschemas.
pub(super) fn add_checkpoints(schema: &mut Value) {
    if let Some(schemas) = schema.as_array_mut() {
        schemas.iter_mut().for_each(add_checkpoints);
    }
    let Some(keywords) = schema.as_object_mut() else {
        return;
    };
    for (keyword, value) in keywords.iter_mut() {
        match keyword.as_str() {
            "$defs" | "definitions" | "dependencies" | "dependentSchemas" | "patternProperties"
            | "properties" => {
                value
                    .as_object_mut()
                    .into_iter()
                    .flat_map(|named| named.values_mut())
                    .for_each(add_checkpoints);
            }
            "additionalItems"
            | "additionalProperties"
            | "allOf"
            | "anyOf"
            | "contains"
            | "else"
            | "if"
            | "items"
            | "not"
            | "oneOf"
            | "prefixItems"
            | "propertyNames"
            | "then"
            | "unevaluatedItems"
            | "unevaluatedProperties" => add_checkpoints(value),
            _ => {}
        }
    }
    keywords.insert(CHECKPOINT.to_owned(), true.into());
}

impl<'i> Keyword<'i> for DeadlineKeyword {
    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(instance) {
            Ok(())
        } else {
            Err(ValidationError::custom("does not match the pattern"))
        }
    }

    fn is_valid(&self, instance: &'i Value) -> bool {
        if let Some(budget) = BUDGET.get().filter(|budget| now() >= budget.check_at) {
            let Some(left) = budget.cpu_limit.checked_sub(cpu_time()) else {
                panic::resume_unwind(Box::new(Expired))
            };
            BUDGET.set(Some(CpuBudget {
                check_at: now() + left,
                ..budget
            }));
        }
        self.0
            .as_ref()
            .is_none_or(|pattern| pattern.is_valid(instance))
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "limits real processing time, outside the simulated core"
)]
fn now() -> Instant {
    Instant::now()
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_in_which_the_thread_does_not_run_is_not_counted() {
        let paused = within(Duration::from_millis(50), || {
            (0..5).all(|_| {
                std::thread::sleep(Duration::from_millis(30));
                DeadlineKeyword(None).is_valid(&Value::Null)
            })
        });
        assert_eq!(paused, Some(true));
    }
}
