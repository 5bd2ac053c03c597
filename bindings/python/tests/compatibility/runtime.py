"""Compares the imported package with the snapshot: names, base classes and parameters."""

import dis
import inspect
from collections.abc import Iterable, Iterator
from importlib import import_module
from inspect import Parameter, Signature
from pkgutil import resolve_name
from typing import Any

from .baseline import Item, Problem

_NAMED = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)


def check(items: Iterable[Item]) -> Iterator[Problem]:
    """Yield the problems, without repeating one for each member of a missing class or module."""
    missing: set[str] = set()
    for item in items:
        if item.kind in ("import", "typevar"):
            continue
        if any(f"{item.name}.".startswith(f"{name}.") for name in missing):
            continue
        if _exists(item):
            yield from (Problem(item.name, text) for text in _compare(item))
        else:
            missing.add(item.name)
            yield Problem(item.name, "was removed")


def signature(name: str) -> Signature | None:
    """Return a function's signature without `self`, or `None` if it is a built-in."""
    parent, _, member = name.rpartition(".")
    owner = resolve_name(parent)
    try:
        found = inspect.signature(getattr(owner, member))
    except (TypeError, ValueError):
        return None
    if isinstance(owner, type) and inspect.isfunction(inspect.getattr_static(owner, member)):
        return found.replace(parameters=list(found.parameters.values())[1:])
    return found


def _exists(item: Item) -> bool:
    parent, _, member = item.name.rpartition(".")
    try:
        (import_module if item.kind == "module" else resolve_name)(item.name)
    except ImportError:
        return False
    except AttributeError:
        return item.kind in ("attribute", "variable") and _assigns(resolve_name(parent), member)
    return True


def _assigns(owner: object, attribute: str) -> bool:
    """Return whether a class's constructor sets an attribute on its instances."""
    constructors = [vars(base).get("__init__") for base in getattr(owner, "__mro__", ())]
    return any(
        instruction.opname == "STORE_ATTR" and instruction.argval == attribute
        for constructor in constructors
        if inspect.isfunction(constructor)
        for instruction in dis.get_instructions(constructor)
    )


def _compare(item: Item) -> Iterator[str]:
    parent, _, member = item.name.rpartition(".")
    if item.kind == "export":
        if member not in getattr(import_module(parent), "__all__", ()):
            yield "is no longer in `__all__`"
    elif item.kind == "subclass":
        base = item.detail.removeprefix(": ")
        if not _is_subclass(item.name, base):
            yield f"is no longer a subclass of `{base}`"
    elif item.kind in ("def", "async def"):
        is_async = inspect.iscoroutinefunction(resolve_name(item.name))
        if is_async != (item.kind == "async def"):
            yield "is now async" if is_async else "is no longer async"
        if current := signature(item.name):
            yield from _compare_parameters(_parse_signature(item.detail), current)


def _is_subclass(name: str, base: str) -> bool:
    try:
        return issubclass(resolve_name(name), resolve_name(base))
    except (AttributeError, ImportError, TypeError):
        return False


def _parse_signature(text: str) -> Signature:
    scope: dict[str, Any] = {}
    exec(f"from __future__ import annotations\ndef function{text}: ...", scope)
    return inspect.signature(scope["function"])


def _compare_parameters(recorded: Signature, current: Signature) -> Iterator[str]:
    """Compare the named parameters. mypy checks the others, including those in `**options`."""
    has_options = any(it.kind == Parameter.VAR_KEYWORD for it in current.parameters.values())
    positional = [it.name for it in current.parameters.values() if it.kind < it.VAR_POSITIONAL]
    for position, (name, old) in enumerate(recorded.parameters.items()):
        new = current.parameters.get(name)
        if old.kind not in _NAMED or (new is None and has_options):
            continue
        if new is None:
            yield f"parameter `{name}` was removed"
        elif new.kind not in (old.kind, Parameter.POSITIONAL_OR_KEYWORD):
            yield f"parameter `{name}` is now {new.kind.description}"
        elif old.kind == Parameter.POSITIONAL_OR_KEYWORD and positional.index(name) != position:
            yield f"parameter `{name}` has moved"
        elif old.default is not old.empty and new.default is new.empty:
            yield f"parameter `{name}` is now required"
        elif old.default not in (old.empty, ..., new.default):
            yield f"the default of `{name}` changed from {old.default!r} to {new.default!r}"

    unnamed = sum(it.kind == Parameter.POSITIONAL_ONLY for it in recorded.parameters.values())
    has_rest = any(it.kind == Parameter.VAR_POSITIONAL for it in recorded.parameters.values())
    supplied = {*recorded.parameters, *(positional if has_rest else positional[:unnamed])}
    for name, new in current.parameters.items():
        if new.kind in _NAMED and new.default is new.empty and name not in supplied:
            yield f"has a new required parameter, `{name}`"
