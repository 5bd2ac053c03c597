"""Has mypy decide whether each of the installed package's types can replace the recorded one."""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from .recordings import Item, Problem, read_api


def check(recordings: list[Path]) -> dict[Path, list[Problem]]:
    """Check the API and call forms of each recording, in a single run of mypy."""
    problems: dict[Path, list[Problem]] = {recording: [] for recording in recordings}
    # Each file's recording, and the item that each of its lines checks.
    files: dict[str, tuple[Path, list[str]]] = {}
    with TemporaryDirectory() as directory:
        for index, recording in enumerate(recordings):
            api, forms = f"api_{index}.py", f"call_forms_{index}.py"
            lines = list(_program(read_api(recording)))
            Path(directory, api).write_text("".join(f"{line}\n" for _, line in lines))
            files[api] = recording, [item for item, _ in lines]
            if (source := recording / "call_forms.py").exists():
                shutil.copy(source, Path(directory, forms))
                files[forms] = recording, []
        for file, line, message in _run_mypy(directory, list(files)):
            recording, items = files[file]
            item = items[line - 1] if items else f"call_forms.py:{line}"
            problems[recording].append(Problem(item, message))
    return problems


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
