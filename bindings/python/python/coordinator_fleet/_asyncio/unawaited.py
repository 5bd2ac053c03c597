"""Makes `if lock.acquire():` an error. A plain coroutine is true, although it hasn't run."""

from __future__ import annotations

from collections.abc import Coroutine, Generator
from typing import Any, NoReturn, TypeVar

T = TypeVar("T")


class Acquisition(Coroutine[Any, Any, T]):
    """A coroutine that can't be mistaken for the lease that it returns."""

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, None, T]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        """Resume the coroutine."""
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        """Raise an exception in the coroutine."""
        return self._coroutine.throw(*error)

    def close(self) -> None:
        """Stop the coroutine."""
        self._coroutine.close()

    def __getattr__(self, name: str) -> Any:
        # Debuggers and AnyIO read attributes such as `cr_frame`.
        return getattr(self._coroutine, name)

    def __bool__(self, *_: object) -> NoReturn:
        self.close()
        raise TypeError("`acquire()` was not awaited; write `held = await lock.acquire()`")

    __aenter__ = __aexit__ = __bool__
