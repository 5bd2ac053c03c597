"""A shard's batches of a Postgres table, for asyncio work."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from .failed_handlers import guard

if TYPE_CHECKING:
    from .._core.fence import Fencing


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

        If the block fails while a task that it started is still running, this closes a psycopg or
        asyncpg connection, so that the task can't write after the rollback.

        `connection` is the same as for `fence`. At repeatable read or serializable, this must be
        the transaction's first query.
        """
        ids = (await self._fence(connection, {"claim_batch": self._handle})).ids
        async with guard(connection):
            yield ids
        await self._fence(connection, {"save_batch": self._handle})
