"""The command line. Run `python -m compatibility` in `bindings/python/tests`."""

import argparse
import sys
from pathlib import Path

from . import runtime, typecheck
from .baseline import API, BASELINE, has_programs, read_api


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m compatibility")
    parser.add_argument("command", choices=["check", "record"])
    parser.add_argument("baseline", type=Path, nargs="?", default=BASELINE)
    arguments = parser.parse_args()

    if arguments.command == "record":
        from .record import record

        record(arguments.baseline / API)
    elif report := check(arguments.baseline):
        print(*report, sep="\n")
        sys.exit(1)


def check(baseline: Path) -> list[str]:
    """Return a report, which is empty if `breaks.txt` lists exactly the incompatibilities."""
    items = read_api(baseline)
    forms = baseline / "python/call_forms.py" if has_programs(baseline) else None
    type_errors, form_errors = typecheck.check(items, forms)
    problems = list(runtime.check(items))
    # Where both checks object to an item, the runtime check has the clearer message.
    explained = {problem.item for problem in problems}
    problems += [problem for problem in type_errors if problem.item not in explained]

    found = {f"{API}: {item}: {text}" for item, text in problems}
    breaks = (baseline / "breaks.txt").read_text().splitlines()
    listed = {line for line in breaks if line.startswith(f"{API}: ")}
    sections = {
        "undo these breaks, or add them to tests/released/breaks.txt:": sorted(found - listed),
        "delete these stale entries from tests/released/breaks.txt:": sorted(listed - found),
        "undo these breaks, or edit the call forms in tests/released/breaks.txt:": form_errors,
    }
    return [line for advice, lines in sections.items() if lines for line in [advice, *lines]]


main()
