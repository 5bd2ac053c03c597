"""A shard's batches of a Postgres table, for asyncio work."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .._core.drivers import Driver
    from .._core.fence import Fencing

# How long a failed handler's error waits for its connection, in seconds.
_INTERRUPT_TIMEOUT = 5


class Batch:
    """The next part of a table that a shard can read, from `Shard.batches`."""

    def __init__(self, fence: Callable[[object, object], Awaitable[Fencing]], handle: int) -> None:
        self._fence = fence
        self._handle = handle

    @asynccontextmanager
    async def claim_in(self, connection: object) -> AsyncIterator[list[int]]:
        """Fence a transaction, and provide the shard's next IDs in order. There may be none.

        Leaving the block without an exception saves the position after all of these IDs, and the
        transaction can't commit before that. If it rolls back, the next batch starts with the same
        ID. It may have more IDs, or fewer if the work failed.

        `connection` is the same as for `fence`. At repeatable read or serializable, this must be
        the transaction's first query.
        """
        ids = (await self._fence(connection, {"claim_batch": self._handle})).ids
        try:
            yield ids
        except Exception:
            await _interrupt_branches(connection)
            raise
        await self._fence(connection, {"save_batch": self._handle})


async def _interrupt_branches(connection: object) -> None:
    """Fail the statements that a failed handler's other tasks have queued on `connection` (C8).

    `asyncio.gather` leaves those tasks running, so their next writes would follow the caller's
    rollback, and commit on their own.
    """
    from .._core import drivers

    if drivers.is_idle_async(connection):
        return  # the handler has rolled back, and a savepoint would begin another transaction
    if driver := drivers.find_async(connection):
        # Not `wait_for`, because psycopg keeps waiting for the server after a cancellation.
        task = asyncio.create_task(_abort_briefly(driver))
        try:
            await asyncio.wait([task], timeout=_INTERRUPT_TIMEOUT)
        finally:
            if task.cancel():
                await asyncio.sleep(0)  # lets the task free the connection for the rollback


async def _abort_briefly(driver: Driver) -> None:
    async def run(sql: str) -> None:
        await driver.run({"sql": sql, "parameters": [], "is_query": False})

    with suppress(Exception):
        await run("savepoint coordinator_failed")
        with suppress(Exception):
            await run("select cast('the handler of a batch failed' as integer)")
        # In an aborted transaction, a commit would roll back without an error.
        await run("rollback to savepoint coordinator_failed")
