use clap::CommandFactory;

use super::*;

mod examples;
mod pipeline;
mod reference;

#[test]
fn the_clap_definition_is_valid() {
    Cli::command().debug_assert();
}

#[test]
fn an_error_is_one_line_with_its_hints_below() {
    let error = anyhow::Error::new(BadInput::NoFile).context("check failed");
    assert_eq!(
        format_error(&error),
        "check failed: no topology file given\nhint: pass -f FILE, or set REDRIVE_TOPOLOGY"
    );
    let error = anyhow::anyhow!("refused").context("no broker: refused");
    assert_eq!(format_error(&error), "no broker: refused");
}
