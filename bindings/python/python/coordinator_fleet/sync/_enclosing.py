"""Tracks the leases that a thread is working under, so that streams can follow them."""

from __future__ import annotations

from contextvars import ContextVar
from threading import current_thread
from typing import Any

from .._core.errors import LeaseLost
from .._core.lease import BaseLease

# A thread-local would be wrong in a pool: FastAPI enters a dependency's block in a copy of the
# context, and then gives the thread to another request.
_entered: ContextVar[tuple[BaseLease[Any], ...]] = ContextVar("coordinator_leases", default=())


def enter(lease: BaseLease[Any]) -> None:
    """Record that this thread works under a lease until its session forgets it."""
    _entered.set((*leases(), lease))


def leases(besides: BaseLease[Any] | None = None) -> list[BaseLease[Any]]:
    """Return the leases of the callback and the `with` blocks that this thread is in."""
    return [
        lease
        for lease in _entered.get()
        if lease is not besides
        and lease._handle in lease._session.leases
        and lease._owner is current_thread()
        and not lease._session.is_inherited
    ]


def find_loss(held: list[BaseLease[Any]]) -> LeaseLost | None:
    """Return the error of the first lease that has ended. This checks the clock."""
    try:
        for lease in held:
            lease.check()
    except LeaseLost as loss:
        return loss
    return None
