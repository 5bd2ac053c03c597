"""Parametrizes tests with the current and released versions of a program.

Identical versions run only once, under an ID that lists them all, such as `current+39d64bfd`.
"""

from collections.abc import Iterable
from pathlib import Path

import pytest

from .recordings import PROJECT, readme_programs, recordings


def readme_versions(name: str) -> pytest.MarkDecorator:
    """Run a test with each version of a README program's text in `source`."""
    current = readme_programs()
    sources = {"current": current[name]} if name in current else {}
    for release, file in _released(f"readme/{name}.py").items():
        sources[release] = file.read_text()
    return _parametrize("source", [(version, text, text) for version, text in sources.items()])


def example_versions() -> pytest.MarkDecorator:
    """Run a test with each version of the examples' directory in `examples`."""
    directories = {"current": PROJECT / "examples", **_released("examples")}
    versions = [(version, _contents(path), path) for version, path in directories.items()]
    return _parametrize("examples", versions)


def _released(path: str) -> dict[str, Path]:
    return {it.parent.name: it / path for it in recordings() if (it / path).exists()}


def _contents(directory: Path) -> object:
    return frozenset((it.relative_to(directory), it.read_text()) for it in directory.rglob("*.py"))


def _parametrize(name: str, versions: Iterable[tuple[str, object, object]]) -> pytest.MarkDecorator:
    labels: dict[object, list[str]] = {}
    values: dict[object, object] = {}
    for label, contents, value in versions:
        labels.setdefault(contents, []).append(label)
        values.setdefault(contents, value)
    ids = ["+".join(same) for same in labels.values()]
    return pytest.mark.parametrize(name, list(values.values()), ids=ids)
