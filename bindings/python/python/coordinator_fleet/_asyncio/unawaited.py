"""Makes `if lock.acquire():` an error. A plain coroutine is true, although it hasn't run."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Coroutine, Generator
from functools import partial, update_wrapper
from types import CoroutineType, MethodType
from typing import Any, NoReturn, TypeVar, cast

T = TypeVar("T")
MethodT = TypeVar("MethodT", bound=Callable[..., Any])


class Acquisition(Coroutine[Any, Any, T]):
    """A coroutine that can't be mistaken for the lease that it returns."""

    # Code that only awaits what passes `inspect.iscoroutine` would otherwise skip the lock.
    __class__ = CoroutineType  # type: ignore[assignment]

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
        return getattr(object.__getattribute__(self, "_coroutine"), name)

    def __bool__(self) -> bool:
        # asyncio tests a task's coroutine when it prints the task.
        frame = sys._getframe().f_back
        is_asyncio = frame and frame.f_globals.get("__package__") == "asyncio"
        if not is_asyncio and inspect.getcoroutinestate(self._coroutine) == inspect.CORO_CREATED:
            self._reject()
        return True

    def _reject(self, *_: object) -> NoReturn:
        raise TypeError("`acquire()` was not awaited; write `held = await lock.acquire()`")

    __aenter__ = __aexit__ = _reject


class _AsyncMethod(partial[Any]):
    """Calls `__wrapped__`, whereas `inspect` only looks at the function of the `partial`."""

    __wrapped__: Callable[..., Any]

    def __call__(self, /, *args: Any, **options: Any) -> Any:
        return self.__wrapped__(*args, **options)

    def __get__(self, instance: object, _owner: object = None) -> Any:
        return self if instance is None else MethodType(self, instance)


def mark_async(method: MethodT) -> MethodT:
    """Like `inspect.markcoroutinefunction`, which requires Python 3.12."""

    async def stand_in(_self: object) -> None: ...

    return cast(MethodT, update_wrapper(_AsyncMethod(stand_in), method))
