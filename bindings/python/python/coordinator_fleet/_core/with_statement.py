"""Recognizes a `with` statement that can't see whether its `try_lock` succeeded."""

from __future__ import annotations

import sys
import threading
from typing import Any

from .callers import CallSite, is_with_statement_without_as, site_of

# The name of a special method, and the instruction that was running when it was looked up.
Lookup = tuple[str, CallSite | None]

_thread = threading.local()


class WatchedMethod:
    """Stands for an inherited special method, and records each time that it is looked up.

    This shows whether a `with` statement is entering the lock itself, or a wrapper that checks it.
    """

    def __set_name__(self, owner: type[Any], name: str) -> None:
        self._owner = owner
        self._name = name

    def __get__(self, instance: object, owner: object = None) -> Any:
        _thread.lookup = self._name, site_of(sys._getframe().f_back)
        return getattr(super(self._owner, owner if instance is None else instance), self._name)


def take_lookup() -> Lookup | None:
    """Return the lookup that led to this entry. Call this before other code can run."""
    lookup: Lookup | None = vars(_thread).pop("lookup", None)
    return lookup


def ignores_outcome(lookup: Lookup | None) -> bool:
    """Return whether a `with` statement without `as` made the lookup."""
    return bool(lookup and lookup[1] and is_with_statement_without_as(lookup[0], lookup[1]))
