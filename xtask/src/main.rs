//! The project's own commands: `cargo xtask help` lists them.
//!
//! It depends only on the standard library and on one workspace crate without dependencies, so that
//! the first `cargo xtask test` of a fresh clone starts at once.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line speaks to its user"
)]

mod artifacts;
mod background;
mod bench;
mod ci;
mod docs;
mod error;
mod examples;
mod models;
mod mutants;
mod packages;
mod process;
mod provision;
mod release_check;
mod report;
mod sim;
mod soak;
mod targets;
mod test;

use std::env;
use std::process::ExitCode;

use error::Error;

const HELP: &str = "\
The commands of this project.

usage: cargo xtask <command> [arguments]

  test                   the quick tier: unit tests, virtual-time tests, the README's programs, a short
                         simulation, and one conformance pass each on SQLite, Postgres and Redis.
                         Servers are found on the machine and started in a temporary directory, or
                         installed where that is allowed (TESTING.md)
  test --slow [PROGRAM..]
                         the slow tier: every other test, or only those of the named test programs
  test --all             both tiers, and a check that each test ran exactly once
  test ARGS              `cargo test ARGS` with servers and timeouts, regardless of tiers:
                           cargo xtask test -p coordinator-node
                           cargo xtask test resign
                           cargo xtask test --test postgres -- --test-threads 1
                         Add --skips to any of these to list every skipped test
  servers                start those servers, print the variables that tell tests of them, and stay
                         until the input ends or Ctrl-C
  examples [NAME..]      run every example (or those named) with a time limit each; all but the
                         demo, which is `cargo run -p coordinator-demo`. Those on a database
                         get one as tests do, and are skipped where there is none
  bench [FILTER]         run the benchmarks whose id contains FILTER, optimised, and show all
                         figures in one table, against their targets
  bench postgres [GROUP..]
  bench redis [GROUP..]  measure that backend on a private server, beside what can be written by
                         hand; --list names the groups of figures
  soak [--backend postgres|redis] [--minutes N] [--seed S] [--trace]
                         nodes as processes on a private server (of Postgres unless told), under
                         random faults, for 30 minutes; then look for two holders, lost messages,
                         and leaks. --beside PROGRAM: half of the nodes are of another version
  sim [ARGS]             the simulation: whole fleets under faults, each from one seed, every step
                         checked. By default 2,000 seeds that no run before had; the first line is the
                         command that runs them again, and a violation prints its replay:
                           cargo xtask sim --seeds 200000 --first 5000 --jobs 4
                           cargo xtask sim --minutes 5
                           cargo xtask sim --seed 103 --trace
                           cargo xtask sim --seed 103 --keep 3,17,21
                           cargo xtask sim --help
  models [NAME]          visit every state of every model (or of those whose name contains NAME),
                         optimised; one line for each, with a counterexample where there is one
  mutants [NAME..] [--seeds N] [--write] [--tree]
                         is the simulation able to see what it is there to see? Runs it against
                         every mutant (or those named): the code without one of its rules. Each
                         must be caught within N seeds (1,000). --write writes the table into
                         docs/mutants.md; --tree only makes the copy of the workspace that has
                         them, for runs by hand
  check-targets [--install] [TARGET..]
                         `cargo check` for macOS and Windows, where the standard library for that
                         target is installed; says which targets it had to skip, and why. With
                         --install, rustup is asked to install what is missing
  docs                   the documentation with all features, in target/doc; a warning is an error
  api [--added | --release NAME]
                         compare the public items with the released ones: none may be gone or changed.
                         --added lists the new ones; --release records them as release NAME
  packages               use the crates from outside the checkout: the README's programs by the git
                         form, and the released programs against the packed crates
  ci                     all that must pass before a change lands: format, lints, docs, tests, models,
                         12,000 simulation seeds, a minute of the soak, examples, the demo (also on
                         each store), the public API, packages
  release-check          what takes hours, before a release: the tests with both clients of Redis, the
                         optimised demo, other platforms, an hour of the simulation, all mutants, half an
                         hour of the soak on each store
  help                   this text
";

fn main() -> ExitCode {
    match run(env::args().skip(1).collect()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if !matches!(error, Error::Told(_)) {
                eprintln!("xtask: {error}");
            }
            ExitCode::from(error.exit_code())
        }
    }
}

fn run(mut arguments: Vec<String>) -> Result<(), Error> {
    if env::var_os(docs::AS_RUSTDOC).is_some() {
        return docs::rustdoc(&arguments);
    }
    if arguments.is_empty() {
        return Err(Error::Usage(
            "which command? `cargo xtask help` lists them".to_owned(),
        ));
    }
    let command = arguments.remove(0);
    match command.as_str() {
        "test" => test::run(&arguments),
        "servers" => provision::run(&arguments),
        "examples" => examples::run(&arguments),
        "bench" => bench::run(&arguments),
        "sim" => sim::run(&arguments),
        "soak" => soak::run(&arguments),
        "models" => models::run(&arguments),
        "mutants" => mutants::run(&arguments),
        "check-targets" => targets::run(&arguments),
        "docs" | "packages" if !arguments.is_empty() => {
            Err(Error::Usage(format!("`{command}` takes no argument")))
        }
        "docs" => docs::build(),
        "api" => docs::api(&arguments),
        "packages" => packages::run(),
        "ci" => ci::run(&arguments),
        "release-check" => release_check::run(&arguments),
        "help" | "-h" | "--help" => {
            print!("{HELP}");
            Ok(())
        }
        unknown => Err(Error::Usage(format!(
            "there is no command `{unknown}`; `cargo xtask help` lists them"
        ))),
    }
}
