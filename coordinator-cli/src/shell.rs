//! Completions, manual pages, and errors of the command line.

use std::io::{ErrorKind, Write as _, stdout};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::error::{ContextKind, ContextValue};
use coordinator_core::without_passwords;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Print the completions for a shell
    #[command(after_help = "Examples:
  source <(coordinator completions bash)
  coordinator completions fish > ~/.config/fish/completions/coordinator.fish")]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print the manual page, or write those of all commands
    #[command(after_help = "Examples:
  coordinator man | man -l -
  coordinator man --into ~/.local/share/man/man1 && man coordinator-exec")]
    Man {
        /// Write one page for each command into this folder
        #[arg(long, value_name = "FOLDER")]
        into: Option<PathBuf>,
    },
}

impl Command {
    pub(crate) fn run(self, mut program: clap::Command) -> anyhow::Result<ExitCode> {
        let mut text = Vec::new();
        match self {
            Self::Completions { shell } => {
                clap_complete::generate(shell, &mut program, "coordinator", &mut text);
            }
            Self::Man { into: None } => clap_mangen::Man::new(program).render(&mut text)?,
            Self::Man { into: Some(folder) } => std::fs::create_dir_all(&folder)
                .and_then(|()| clap_mangen::generate_to(program, &folder))
                .with_context(|| format!("cannot write into {}", folder.display()))?,
        }
        match stdout().write_all(&text) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
            _ => Ok(ExitCode::SUCCESS),
        }
    }
}

/// Reads the command line, or exits. The error quotes a misplaced URL without its password.
pub(crate) fn parse<P: clap::Parser>() -> P {
    P::try_parse().unwrap_or_else(|mut error| {
        use ContextKind::{InvalidArg, InvalidSubcommand, InvalidValue, Suggested};
        for kind in [InvalidArg, InvalidSubcommand, InvalidValue] {
            if let Some(ContextValue::String(text)) = error.get(kind)
                && let hidden = crate::log::escaped(&without_passwords(text))
                && hidden != *text
            {
                error.insert(kind, ContextValue::String(hidden));
                error.remove(Suggested);
            }
        }
        error.exit()
    })
}
