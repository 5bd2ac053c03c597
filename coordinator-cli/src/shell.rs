//! Shell completions, man pages and argument parsing.

use std::io::{ErrorKind, Write as _, stdout};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::error::{ContextKind, ContextValue};
use coordinator_core::__private::{only_scheme, quoted_parameter};
use coordinator_core::without_passwords;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Generate shell completions
    #[command(after_help = "Examples:
  source <(coordinator completions bash)
  coordinator completions fish > ~/.config/fish/completions/coordinator.fish")]
    Completions {
        /// The shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// Generate man pages
    #[command(after_help = "Examples:
  coordinator man | man -l -
  coordinator man --into ~/.local/share/man/man1 && man coordinator-exec")]
    Man {
        /// Write a page for every command to this directory [default: print the main page]
        #[arg(long, value_name = "DIR")]
        into: Option<PathBuf>,
    },
}

impl Command {
    pub(crate) fn run(self, program: clap::Command) -> anyhow::Result<ExitCode> {
        let mut program = with_rare_options(program);
        let mut text = Vec::new();
        match self {
            Self::Completions { shell } => {
                clap_complete::generate(shell, &mut program, "coordinator", &mut text);
            }
            Self::Man { into: None } => clap_mangen::Man::new(program).render(&mut text)?,
            Self::Man { into: Some(folder) } => std::fs::create_dir_all(&folder)
                .and_then(|()| clap_mangen::generate_to(program, &folder))
                .with_context(|| format!("cannot write to {}", folder.display()))?,
        }
        match stdout().write_all(&text) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
            _ => Ok(ExitCode::SUCCESS),
        }
    }
}

/// Clears `hide_short_help`, which would leave an option without a description in the man page.
fn with_rare_options(command: clap::Command) -> clap::Command {
    command.mut_args(|option| option.hide_short_help(false)).mut_subcommands(with_rare_options)
}

/// Parses the arguments or exits with a usage error, redacting passwords in any URL that the error
/// quotes.
pub(crate) fn parse<P: clap::Parser>() -> P {
    P::try_parse().unwrap_or_else(|mut error| {
        use ContextKind::{InvalidArg, InvalidSubcommand, InvalidValue, Suggested};
        use clap::error::ErrorKind::{
            DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, MissingSubcommand,
        };
        if matches!(error.kind(), DisplayHelp | DisplayHelpOnMissingArgumentOrSubcommand) {
            // Parse again, so that only requests for help pay for its layout.
            let arranged = crate::help::arrange(P::command()).try_get_matches();
            arranged.err().unwrap_or(error).exit();
        }
        if error.kind() == MissingSubcommand {
            // A variable such as COORDINATOR_URL counts as an argument, which suppresses the help.
            let bare = P::command().mut_args(|option| option.env(None));
            crate::help::arrange(bare).try_get_matches().err().unwrap_or(error).exit();
        }

        for kind in [InvalidArg, InvalidSubcommand, InvalidValue] {
            let Some(ContextValue::String(text)) = error.get(kind) else {
                continue;
            };
            let sanitized = crate::log::escaped(&redacted(kind, text));
            if sanitized != *text {
                error.insert(kind, ContextValue::String(sanitized));
                error.remove(Suggested);
            }
        }
        error.exit()
    })
}

/// A store setting in the wrong place never reaches a parser, so it may have a password anywhere.
fn redacted(kind: ContextKind, argument: &str) -> String {
    if argument.contains("://") {
        only_scheme(argument)
    } else if kind == ContextKind::InvalidValue {
        // The mistake may be anywhere in an option's value, as in `--listen host:http`.
        without_passwords(argument)
    } else {
        quoted_parameter(argument)
    }
}
