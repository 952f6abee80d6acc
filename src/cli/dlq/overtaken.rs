//! The two ways to resolve overtaken records, as commands to paste.

use std::io::{self, Write};

use crate::cli::context::DlqContext;
use redrive_core::state::source_scan::is_in_offset_order;
use redrive_ops::dlq::filter::FilterArgs;
use redrive_ops::dlq::replay::{ReplayMode, ReplaySpec};
use redrive_ops::error::DlqError;

/// A line for each way on from a replay of `order`. The commands are dry runs.
fn ways_on(order: &ReplaySpec, context: &DlqContext) -> Vec<String> {
    let cases = &FilterArgs {
        overtaken: true,
        ..order.filter.clone()
    };
    let (command, filter) = match order.kind {
        ReplayMode::Replay => ("dlq replay", cases),
        ReplayMode::Edit => ("dlq edit --value FILE", &order.filter),
        ReplayMode::Resend if order.options.all => ("resend --all", &order.filter),
        ReplayMode::Resend => ("resend", &order.filter),
    };
    let mut arguments = Vec::from_iter(order.options.confirmations().map(str::to_owned));
    arguments.push("--send-overtaken".to_owned());
    let send = context.filtered_command(command, filter, &arguments);
    let policy = &context.client.pipeline().policy;
    let other = if order.kind == ReplayMode::Resend && !is_in_offset_order(policy) {
        "if later records have replaced them: with `due`, the source does not show which is the newest, so check the handler's data first"
            .to_owned()
    } else if order.kind == ReplayMode::Resend {
        "if later records have replaced them: resend up to the end of the source, which also sends the later records"
            .to_owned()
    } else {
        let close = context.filtered_command("dlq close --as stale --note overtaken", cases, &[]);
        format!("if later records have replaced them, close their cases: {close}")
    };
    vec![
        format!("if the overtaken records are events, such as payments, send them anyway: {send}"),
        other,
    ]
}

pub(super) fn print_ways_on(
    order: &ReplaySpec,
    context: &DlqContext,
    out: &mut dyn Write,
) -> io::Result<()> {
    let ways = ways_on(order, context);
    ways.iter().try_for_each(|way| writeln!(out, "{way}"))
}

/// Adds the ways on to a refusal that overtaken records have caused.
pub(super) fn with_ways_on(error: DlqError, order: &ReplaySpec, context: &DlqContext) -> DlqError {
    if let DlqError::Overtaken(why) = error {
        let ways = ways_on(order, context).join("\nhint: ");
        return DlqError::Overtaken(format!("{why}\nhint: {ways}"));
    }
    error
}
