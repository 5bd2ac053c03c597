"""Checks the user's functions where they are declared, instead of when they first run."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar

LeaseT = TypeVar("LeaseT")
ResultT = TypeVar("ResultT")
P = ParamSpec("P")


class ServiceDecorator(Protocol[LeaseT, ResultT]):
    """Declares a function as a service's work, and returns that same function."""

    def __call__(
        self, work: Callable[Concatenate[LeaseT, P], ResultT], /
    ) -> Callable[Concatenate[LeaseT, P], ResultT]:
        """Declare the function. Any parameters after its lease must have defaults."""


def check_kind(function: Callable[..., Any], *, is_async: bool) -> None:
    """Raise `TypeError` unless calling the function, and awaiting it if `is_async`, runs it."""
    import inspect  # Slow to import.

    if not callable(function):
        raise TypeError(f"expected a function, not {type(function).__name__}")
    forms = (function, type(function).__call__)
    name = _name(function)
    if any(inspect.isgeneratorfunction(it) or inspect.isasyncgenfunction(it) for it in forms):
        raise TypeError(f"`{name}` must not be a generator")
    if any(map(inspect.iscoroutinefunction, forms)) == is_async:
        return
    if is_async:
        raise TypeError(
            f"`{name}` must be an `async def`; for blocking code, use coordinator_fleet.sync.Node"
        )
    raise TypeError(f"`{name}` must be a plain `def`; for asyncio, use coordinator_fleet.connect")


def check_accepts_lease(function: Callable[..., Any]) -> None:
    """Raise `TypeError` unless the function can be called with one argument."""
    import inspect

    try:
        inspect.signature(function, follow_wrapped=False).bind(None)
    except TypeError:
        raise TypeError(f"`{_name(function)}` must take one argument, its lease") from None
    except ValueError:
        pass  # Some built-in functions have no signature.


def check_not_coroutine(function: Callable[..., Any], result: object) -> None:
    """Detect an `async def` that a lambda or decorator hid from `check_kind`."""
    if isinstance(result, Coroutine):
        result.close()
        raise TypeError(
            f"`{_name(function)}` returned a coroutine; for asyncio, use coordinator_fleet.connect"
        )


def _name(function: object) -> str:
    return getattr(function, "__name__", type(function).__name__)
