"""Has mypy decide whether each of the installed package's types can replace the recorded one."""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from .baseline import Item, Problem


def check(items: list[Item], call_forms: Path | None) -> tuple[list[Problem], list[str]]:
    """Return the problems with the items and the errors in the call forms, from one run of mypy."""
    lines = list(_program(items))
    with TemporaryDirectory() as directory:
        Path(directory, "api.py").write_text("".join(f"{line}\n" for _, line in lines))
        if call_forms:
            shutil.copy(call_forms, directory)
        errors = _run_mypy(directory, sorted(it.name for it in Path(directory).iterdir()))
    return (
        [Problem(lines[line - 1][0], text) for file, line, text in errors if file == "api.py"],
        [f"{file}:{line}: {text}" for file, line, text in errors if file != "api.py"],
    )


def _run_mypy(directory: str, files: list[str]) -> list[tuple[str, int, str]]:
    command = [sys.executable, "-m", "mypy", "--strict", "--config-file=", "--output=json", *files]
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True)
    reports = [json.loads(line) for line in result.stdout.splitlines() if line.startswith("{")]
    errors = [
        (it["file"], it["line"], it["message"]) for it in reports if it["severity"] == "error"
    ]
    if result.returncode != (1 if errors else 0):
        raise RuntimeError(f"mypy failed:\n{result.stdout}{result.stderr}")
    return errors


def _program(items: list[Item]) -> Iterator[tuple[str, str]]:
    """Yield the lines of a program that uses every item as recorded, each with the item's name."""
    classes = {item.name: item.name + item.detail for item in items if item.kind == "class"}
    for index, item in enumerate(items):
        if item.kind in ("import", "module"):
            yield item.name, f"import {item.name}"
        elif item.kind == "typevar":
            yield item.name, item.name + item.detail
        else:
            parent, _, member = item.name.rpartition(".")
            is_member = parent in classes
            parameter = f"it: {classes[parent]}" if is_member else ""
            # A member's checks report a missing class too, so name the class in their errors.
            yield parent if is_member else item.name, f"def check_{index}({parameter}) -> None:"
            for line in _statements(item, f"it.{member}" if is_member else item.name):
                yield item.name, f"    {line}"


def _statements(item: Item, value: str) -> Iterator[str]:
    if item.kind in ("def", "async def"):
        yield f"{item.kind} recorded{item.detail}: raise NotImplementedError"
        yield "function = recorded"
        yield f"function = {value}"
    elif item.kind in ("attribute", "variable"):
        yield f"value{item.detail} = {value}"
        if item.kind == "variable":
            yield f"def assign(value{item.detail}) -> None: {value} = value"
        # A type with fewer values is assignable, but comparing it with a removed value is an error.
        for option in item.detail.removeprefix(": ").split(" | "):
            if literal := re.fullmatch(r"typing\.Literal\[([^][]*)\]", option):
                yield f"print({value} == {literal[1]})"
    else:
        yield f"print({value})"
