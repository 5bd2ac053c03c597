"""Parametrizes tests with the current and released versions of a program.

Identical versions run only once, under an ID that lists them all, such as `current+39d64bfd`.
"""

import os
from collections.abc import Iterable
from pathlib import Path

import pytest

from .recordings import PROJECT, readme_programs, recordings

_NO_PROGRAMS = (
    "released programs are read from git; run `git fetch --unshallow` if this clone is shallow, "
    "and then `cargo xtask bindings test`"
)


def readme_versions(name: str) -> pytest.MarkDecorator:
    """Run a test with each version of a README program's text in `source`."""
    sources = {version: readme_programs(path)[name] for version, path in _projects().items()}
    return _parametrize("source", [(version, text, text) for version, text in sources.items()])


def example_versions() -> pytest.MarkDecorator:
    """Run a test with each version of the examples' directory in `examples`."""
    directories = {version: path / "examples" for version, path in _projects().items()}
    versions = [(version, _contents(path), path) for version, path in directories.items()]
    return _parametrize("examples", versions)


def _projects() -> dict[str, Path]:
    """Return the directory that has each version's README and examples."""
    released = {it.parent.name: it for it in recordings() if (it / "README.md").exists()}
    return {"current": PROJECT, **released}


def _contents(directory: Path) -> object:
    return frozenset((it.relative_to(directory), it.read_text()) for it in directory.rglob("*.py"))


def _parametrize(name: str, versions: Iterable[tuple[str, object, object]]) -> pytest.MarkDecorator:
    labels: dict[object, list[str]] = {}
    values: dict[object, object] = {}
    for label, contents, value in versions:
        labels.setdefault(contents, []).append(label)
        values.setdefault(contents, value)
    cases = [pytest.param(values[key], id="+".join(same)) for key, same in labels.items()]
    if len(_projects()) <= len(recordings()):
        if os.environ.get("CI"):
            raise FileNotFoundError(_NO_PROGRAMS)
        cases.append(pytest.param(None, id="released", marks=pytest.mark.skip(_NO_PROGRAMS)))
    return pytest.mark.parametrize(name, cases)
