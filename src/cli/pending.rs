//! `redrive pending`: records that wait in tiers or are deferred.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};

use crate::cli::args::RequestArgs;
use crate::cli::context::{DlqCommonArgs, DlqContext, pipeline_name, without_pipeline};
use crate::cli::dlq::change::{Batches, ask, not_prepared};
use crate::cli::dlq::list::{RedactionArgs, record_cells, record_head};
use crate::cli::dlq::show::add_record;
use crate::cli::fields::Fields;
use crate::cli::file_flag::FileFlag;
use crate::cli::print_stderr;
use crate::cli::table;
use redrive_core::record::position::Origin;
use redrive_core::redact::Redaction;
use redrive_core::state::deferred::DEFERRED_LANE;
use redrive_core::time::lasting;
use redrive_ops::audit::AuditAction;
use redrive_ops::dlq::filter::FilterArgs;
use redrive_ops::pending::{PendingAction, PendingRecords, PendingRetry, PendingSelection};
use redrive_ops::request::BacklogFate;
use redrive_topology::model::Topology;

/// The requests that are in memory at a time.
const BATCH: usize = 50_000;

/// List, expedite or cancel records that are waiting in retry tiers or are deferred
#[derive(Debug, clap::Args)]
pub(crate) struct PendingArgs {
    #[command(flatten)]
    common: DlqCommonArgs,
    #[command(subcommand)]
    command: Box<PendingCommand>,
}

#[derive(Debug, Subcommand)]
enum PendingCommand {
    /// List waiting records, earliest due time first
    Ls {
        /// Maximum number of rows
        #[arg(long, value_name = "N", default_value_t = 50)]
        limit: usize,
        #[command(flatten)]
        selection: PendingFilterArgs,
        #[command(flatten)]
        redaction: RedactionArgs,
    },
    /// Show a waiting record
    #[command(allow_missing_positional = true)]
    Show {
        /// Pipeline name (same as --pipeline)
        #[arg(value_name = "PIPELINE", value_parser = pipeline_name)]
        pipeline_name: Option<String>,
        /// The record as `pending ls` names it, e.g. retry.10m/3/17 or source/3/17
        record: String,
        #[command(flatten)]
        redaction: RedactionArgs,
    },
    /// Retry waiting records now. Dry run without --yes
    Expedite(WithdrawArgs),
    /// Cancel waiting records: they become `cancelled` dead letters with closed cases. Dry run
    /// without --yes
    Cancel(CancelArgs),
}

#[derive(Debug, clap::Args)]
struct CancelArgs {
    /// Also turn the records that wait behind them into dead letters, without calls
    #[arg(long)]
    dead_letter_backlog: bool,
    #[command(flatten)]
    withdraw: WithdrawArgs,
}

#[derive(Debug, clap::Args)]
struct WithdrawArgs {
    /// Select everything. Required if no filter is given
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    request_args: RequestArgs,
    #[command(flatten)]
    selection: PendingFilterArgs,
}

/// Selects waiting records, using the parts of the dead letter filter that apply to them.
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("cases", |names| names.value_name("RECORD").help("Specific records, e.g. retry.10m/3/17. A pipeline name selects the pipeline")),
    mut_arg("group", |flag| flag.hide(true)),
    mut_arg("state", |flag| flag.hide(true)),
    mut_arg("overtaken", |flag| flag.hide(true)),
    mut_arg("owner", |flag| flag.hide(true)),
    mut_arg("replayed_by", |flag| flag.hide(true))
)]
struct PendingFilterArgs {
    #[command(flatten)]
    terms: FilterArgs,
    /// Only records in this tier, e.g. retry.10m, all `deferred` ones, or those deferred in the
    /// `source`. Deferred source records are cancelled only with this flag or by name, e.g. source/3/17
    #[arg(long, value_name = "TIER")]
    lane: Option<String>,
}

pub(crate) fn run(
    args: &PendingArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let positional = match &*args.command {
        PendingCommand::Ls { selection, .. }
        | PendingCommand::Expedite(WithdrawArgs { selection, .. })
        | PendingCommand::Cancel(CancelArgs {
            withdraw: WithdrawArgs { selection, .. },
            ..
        }) => selection.terms.cases.as_slice(),
        PendingCommand::Show { pipeline_name, .. } => pipeline_name.as_slice(),
    };
    match &*args.command {
        PendingCommand::Ls { .. } | PendingCommand::Show { .. } => {
            args.common
                .for_each(topology, positional, file, out, |context, out| {
                    run_in(args, context, out)
                })
        }
        PendingCommand::Expedite(_) | PendingCommand::Cancel(_) => {
            run_in(args, &args.common.open(topology, positional, file)?, out)
        }
    }
}

fn run_in(args: &PendingArgs, context: &DlqContext, out: &mut dyn Write) -> Result<ExitCode> {
    let done = match &*args.command {
        PendingCommand::Ls {
            limit,
            selection,
            redaction,
        } => {
            let selection = &selection.without_pipeline();
            list(
                selection,
                *limit,
                redaction.redaction(context, selection.words(&context.client.redactor()))?,
                context,
                out,
            )
        }
        PendingCommand::Show {
            record, redaction, ..
        } => show(
            record,
            redaction.redaction(context, vec![context.client.redactor().id(record)])?,
            context,
            out,
        ),
        PendingCommand::Expedite(args) => withdraw(
            (PendingAction::Expedite, "expedite"),
            BacklogFate::Handled,
            args,
            context,
            out,
        ),
        PendingCommand::Cancel(args) => {
            let fate = BacklogFate::of_option(args.dead_letter_backlog);
            withdraw(
                (PendingAction::Cancel, "cancel"),
                fate,
                &args.withdraw,
                context,
                out,
            )
        }
    };
    context.warn();
    done
}

impl PendingFilterArgs {
    fn without_pipeline(&self) -> PendingSelection {
        PendingSelection {
            terms: without_pipeline(&self.terms),
            lane: self.lane.clone(),
        }
    }
}

fn list(
    selection: &PendingSelection,
    limit: usize,
    redaction: Redaction,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let records = PendingRecords::new(&context.client);
    let (first, all) = records.first_pending(selection, limit)?;
    note_unselected(selection, (None, "ls"), context)?;
    if all == 0 && (!selection.terms.is_empty() || selection.lane.is_some()) {
        return Err(context.nothing("waiting record", "pending ls"));
    }
    let listed = |pending: &PendingRetry| {
        let line = records.view(pending, redaction);
        let waiting = vec![
            pending.to_string(),
            due(pending, context),
            line.attempts.to_string(),
        ];
        [waiting, record_cells(&line, redaction, context)].concat()
    };
    if context.is_json() {
        first
            .iter()
            .try_for_each(|pending| context.json_row(out, &to_json(pending, redaction, context)))?;
    } else if let Some(soonest) = first.first() {
        let head = record_head(&["RECORD", "DUE", "ATTEMPTS"], redaction, context);
        table::print_with_head(out, head, first.iter().map(listed))?;
        if all > limit {
            writeln!(out, "{} more", all - limit)?;
        }
        context.next(out, "pending show", &[soonest.to_string()])?;
    } else {
        match all {
            0 => writeln!(out, "0 records wait in tiers")?,
            _ => writeln!(out, "{all} waiting records")?,
        }
        context.next(out, "dlq groups", &[])?;
    }
    Ok(ExitCode::SUCCESS)
}

fn show(
    name: &str,
    redaction: Redaction,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let terms = FilterArgs {
        cases: vec![name.to_owned()],
        ..FilterArgs::default()
    };
    let selection = PendingSelection { terms, lane: None };
    let pending = PendingRecords::new(&context.client)
        .first_pending(&selection, 1)?
        .0
        .pop()
        .ok_or_else(|| context.nothing(&format!("record waits at `{name}`"), "pending ls"))?;
    if context.is_json() {
        context.json_row(out, &to_json(&pending, redaction, context))?;
    } else {
        let mut fields = Fields::default();
        fields.add("record", &pending);
        let at = pending.due.to_rfc3339();
        fields.add("due", format!("{at}, {}", due(&pending, context)));
        fields.add("origin", &pending.letter.id.origin);
        let line = PendingRecords::new(&context.client).view(&pending, redaction);
        add_record(&mut fields, &line, "");
        fields.print(out)?;
    }
    let next = if pending.can_be_expedited() {
        "pending expedite"
    } else {
        "pending cancel"
    };
    context.next(out, next, &[pending.to_string()])?;
    Ok(ExitCode::SUCCESS)
}

fn withdraw(
    (intent, word): (PendingAction, &str),
    fate: BacklogFate,
    args: &WithdrawArgs,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let selection = &args.selection.without_pipeline();
    let actor = &args.request_args.requester()?.0;
    selection.check_for_change(args.all).map_err(not_prepared)?;
    PendingRecords::new(&context.client).check_backlog(intent, fate)?;
    let selected = PendingRecords::new(&context.client).names(selection, intent)?;
    let mut names = selected.waiting;
    note_unselected(selection, (Some(intent), word), context)?;
    if args.request_args.yes() && selection.has_only_names() {
        // Also send requests for named records that are no longer waiting. The owning task responds
        // that it is too late.
        names.extend(selected.unmatched);
    }
    if PendingRecords::new(&context.client).leaves_keys_blocked(intent) {
        print_stderr(format_args!(
            "warning: later versions of these keys stay blocked\nhint: `redrive versions skip KEY --to N` releases them"
        ));
    }
    let action = AuditAction {
        actor,
        what: word.to_owned(),
        filter: selection.words(&context.client.redactor()),
    };
    let request = |name: &Origin| {
        let backlog = selected.releasing.get(name);
        intent.to_request(name).releasing(backlog, fate)
    };
    let requests = Batches {
        total: names.len(),
        batch_size: BATCH,
        requests: &mut names.iter().map(request),
    };
    ask(
        &action,
        requests,
        args.request_args.yes(),
        "pending ls",
        context,
        out,
    )
}

/// Prints how many deferred source records the subcommand `word` leaves out, and how to select them.
fn note_unselected(
    selection: &PendingSelection,
    (action, word): (Option<PendingAction>, &str),
    context: &DlqContext,
) -> Result<()> {
    let count = PendingRecords::new(&context.client).unselected_source(selection, action)?;
    if count > 0 {
        let lane = [format!("--lane={DEFERRED_LANE}")];
        let command = context.filtered_command(&format!("pending {word}"), &selection.terms, &lane);
        // Only the tenant narrows the count.
        let others = FilterArgs {
            tenant: None,
            ..selection.terms.clone()
        };
        let bound = if others.is_empty() { "" } else { "up to " };
        print_stderr(format_args!(
            "note: deferred source records are left out: {bound}{count}\nhint: {command}"
        ));
    }
    Ok(())
}

fn due(pending: &PendingRetry, context: &DlqContext) -> String {
    let now = context.client.now();
    if pending.due > now {
        format!("in {}", lasting(pending.due.since(now)))
    } else {
        format!("{} ago", lasting(now.since(pending.due)))
    }
}

/// The JSON of a dead letter, with the waiting record's fields in place of the case fields.
fn to_json(pending: &PendingRetry, redaction: Redaction, context: &DlqContext) -> Value {
    let mut line = json!(PendingRecords::new(&context.client).view(pending, redaction));
    if let Some(members) = line.as_object_mut() {
        members.retain(|name, _| {
            ![
                "case",
                "state",
                "claim_version",
                "owner",
                "lease_until",
                "replay_id",
            ]
            .contains(&name.as_str())
        });
        members.insert("record".to_owned(), pending.to_string().into());
        members.insert(
            "origin".to_owned(),
            pending.letter.id.origin.to_string().into(),
        );
        members.insert("due".to_owned(), pending.due.as_millis().into());
    }
    line
}
