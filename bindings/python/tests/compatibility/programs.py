"""Parametrizes tests with the current and released versions of a program.

The released version runs only if it differs from the current one.
"""

import os
from collections.abc import Callable, Hashable
from pathlib import Path

import pytest

from .baseline import BASELINE, PROJECT, has_programs, readme_programs

NO_PROGRAMS = (
    "released programs are read from git; run `git fetch --unshallow` if this clone is shallow, "
    "and then `cargo xtask bindings test`"
)

if os.environ.get("CI") and not has_programs():
    raise FileNotFoundError(NO_PROGRAMS)

# The directory that has each version's README and examples. Its guides are in `../../docs`.
PROJECTS = {"current": PROJECT}
if has_programs():
    PROJECTS["released"] = BASELINE / "bindings/python"


def readme_versions(name: str) -> pytest.MarkDecorator:
    """Run a test with each version of a README program's text in `source`."""
    versions = _distinct(lambda project: readme_programs(project)[name])
    sources = [readme_programs(project)[name] for project in versions.values()]
    return pytest.mark.parametrize("source", sources, ids=versions)


def example_versions() -> pytest.MarkDecorator:
    """Run a test with each version of the examples' directory in `examples`."""
    versions = _distinct(lambda project: _contents(project / "examples"))
    directories = [project / "examples" for project in versions.values()]
    return pytest.mark.parametrize("examples", directories, ids=versions)


def _contents(directory: Path) -> Hashable:
    return frozenset((it.relative_to(directory), it.read_text()) for it in directory.rglob("*.py"))


def _distinct(read: Callable[[Path], Hashable]) -> dict[str, Path]:
    is_same = len({read(project) for project in PROJECTS.values()}) == 1
    return {"current": PROJECT} if is_same else PROJECTS
