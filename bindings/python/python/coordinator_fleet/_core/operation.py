"""A minimal future that both threads and event loops can wait for."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from .protocol import Fields, exception


class Operation:
    """The eventual result of a request.

    It relies on the GIL instead of a lock, so a signal handler can't deadlock on it.
    """

    __slots__ = ("_callbacks", "done", "error", "id", "payloads", "value")

    def __init__(self) -> None:
        self.id = 0
        self.done = False
        self.value: Any = None
        self.error: Fields | None = None
        self.payloads: Sequence[bytes] = ()
        self._callbacks: dict[Callable[[], object], bool] = {}

    def complete(self, value: object = None, error: Fields | None = None) -> None:
        """Set the result, unless there already is one."""
        if not self.done:
            self.value, self.error, self.done = value, error, True
            self._notify()

    def result(self) -> Any:
        """Return the value or raise the error."""
        if self.error:
            raise exception(self.error)
        return self.value

    def add_callback(self, callback: Callable[[], object]) -> None:
        """Call `callback` exactly once, as soon as there is a result."""
        self._callbacks[callback] = True
        if self.done:
            self._notify()

    def remove_callback(self, callback: Callable[[], object]) -> bool:
        """Remove a callback, and return whether it was still registered."""
        return self._callbacks.pop(callback, False)

    def _notify(self) -> None:
        for callback in self._callbacks.copy():
            if self.remove_callback(callback):
                callback()
