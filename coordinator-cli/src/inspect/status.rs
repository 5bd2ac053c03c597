//! `status`: prints the live view once, as plain text.

use std::io::{IsTerminal as _, Write as _, stdout};

use anyhow::Result;
use coordinator_node::Operator;

use super::monitor;
use super::output::{Output, print_json};
use super::screen::Screen;

/// The width of the output if it isn't a terminal.
const COLUMNS: usize = 100;

pub(super) async fn run(operator: &Operator, output: Output) -> Result<()> {
    let overview = monitor::read_once(operator).await?;
    if output.json {
        return print_json(&overview);
    }
    let size = stdout().is_terminal().then(crossterm::terminal::size);
    let columns = match size {
        Some(Ok((columns @ 1.., _))) => columns.into(),
        _ => COLUMNS,
    };
    let screen = Screen { overview: &overview, columns, has_colors: false };
    for line in screen.summary() {
        writeln!(stdout(), "{}", line.to_string().trim_end())?;
    }
    Ok(())
}
