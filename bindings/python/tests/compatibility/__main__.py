"""The command line. Run `python -m compatibility` in `bindings/python/tests`."""

import argparse
import sys
from pathlib import Path

from . import runtime, typecheck
from .recordings import RELEASES, read_api, recordings


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m compatibility")
    commands = parser.add_subparsers(dest="command", required=True)
    recorder = commands.add_parser("record", help="record the installed package as a release")
    recorder.add_argument("name", help="the release's short commit hash or version")
    recorder.add_argument("--releases", type=Path, default=RELEASES, help="where to record it")
    checker = commands.add_parser("check", help="check the installed package against releases")
    checker.add_argument("recordings", type=Path, nargs="*", help="defaults to all of them")
    arguments = parser.parse_args()

    if arguments.command == "record":
        from .record import record

        destination = arguments.releases / arguments.name / "python"
        if destination.exists():
            sys.exit(f"{destination} already exists; a recording is never overwritten")
        record(destination)
        print(f"recorded {destination}")
    elif problems := check(arguments.recordings or recordings()):
        print(*problems, sep="\n")
        sys.exit(1)


def check(directories: list[Path]) -> list[str]:
    """Return a line for each incompatibility, in the form `RELEASE: ITEM: PROBLEM`."""
    problems: list[str] = []
    for directory, type_errors in typecheck.check(directories).items():
        found = list(runtime.check(read_api(directory)))
        # Where both checks object to an item, the runtime check has the clearer message.
        explained = {problem.item for problem in found}
        found += [problem for problem in type_errors if problem.item not in explained]
        problems += [f"{directory.parent.name}: {item}: {text}" for item, text in found]
    return problems


main()
