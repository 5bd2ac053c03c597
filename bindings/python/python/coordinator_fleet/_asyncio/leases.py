"""The leases that asyncio work receives."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from .._core import fence
from .._core.errors import LeaseLost
from .._core.lease import (
    BaseItem,
    BaseLease,
    BasePermit,
    BaseRun,
    BaseShard,
    decode_position,
    encode_position,
)
from .cancellation import CancelScope
from .session import LoopSession


class Lease(BaseLease[LoopSession]):
    """A held lock or a term of leadership, which the node renews in the background.

    Losing the lease cancels its task, and again every second until the work stops. Protect slower
    cleanup with `asyncio.shield`. Cancellation doesn't stop threads, so code that runs in
    `asyncio.to_thread` must call `check` or read `token` between steps.
    """

    _scope: CancelScope

    async def every(self, period: float) -> AsyncIterator[None]:
        """Yield immediately and then every `period` seconds, until the work should drain."""
        run, due = self._session.run, None
        while (due := await run(self._request("tick", period=period, due=due))) is not None:
            self.check()
            yield

    async def wait_for_drain(self) -> None:
        """Wait until the work should wrap up for a shutdown or handoff."""
        await self._session.run(self._request("draining"))

    async def fence(self, connection: object) -> None:
        """Make a Postgres transaction fail if another process has acquired the lease.

        Call this before your writes. `connection` is a psycopg 3 or asyncpg connection to the
        node's own database, and must be in a transaction.
        """
        await self._fence(connection, "fence")

    async def _fence(self, connection: object, action: object) -> Any:
        self._session.check_loop()
        try:
            return await fence.execute_async(self, connection, action)
        except LeaseLost:
            # Deliver the cancellation here, or it would interrupt the caller's rollback.
            self._session.dispatch()
            await asyncio.sleep(0)
            raise


class _Checkpointed(Lease):
    async def load(self, default: object = None) -> Any:
        """Return the last saved position, or `default` if there is none.

        Raises `BadCheckpoint` if another program saved text that isn't JSON.
        """
        return decode_position(self.key, await self._session.run(self._request("load")), default)

    async def save(self, position: object) -> None:
        """Save a JSON-serializable position, from which the next owner resumes."""
        await self._session.run(self._request("save", position=encode_position(position)))

    async def load_in(self, connection: object, default: object = None) -> Any:
        """Like `fence`, but also `load` the position in that transaction."""
        return decode_position(self.key, await self._fence(connection, "load"), default)

    async def save_in(self, connection: object, position: object) -> None:
        """Like `fence`, but also `save` the position, so that it commits with your writes."""
        await self._fence(connection, {"save": encode_position(position)})


class Permit(Lease, BasePermit[LoopSession]):
    """A lease on one of a semaphore's slots."""


class Run(Lease, BaseRun[LoopSession]):
    """One attempt at a scheduled job. If it sees the drain signal, it counts as interrupted."""


class Shard(_Checkpointed, BaseShard[LoopSession]):
    """A lease on one shard of a keyspace, with a checkpoint."""


class Item(_Checkpointed, BaseItem[LoopSession]):
    """A lease on one named item, with a checkpoint."""
