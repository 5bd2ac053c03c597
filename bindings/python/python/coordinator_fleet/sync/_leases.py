"""The leases that blocking work receives."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from .._core import fence
from .._core.errors import Timeout
from .._core.lease import (
    BaseItem,
    BaseLease,
    BasePermit,
    BaseRun,
    BaseShard,
    decode_position,
    encode_position,
)
from ._session import ThreadSession


class Lease(BaseLease[ThreadSession]):
    """A held lock or a term of leadership, which the node renews in the background.

    A thread can't be canceled, so call `check` or read `token` between steps. Once the lease is
    lost, they raise `LeaseLost`, as do the methods that wait.
    """

    def every(self, period: float) -> Iterator[None]:
        """Yield immediately and then every `period` seconds, until the work should drain."""
        run, due = self._session.run, None
        while (due := run(self._request("tick", period=period, due=due))) is not None:
            self.check()
            yield

    def wait_for_drain(self, timeout: float | None = None) -> bool:
        """Wait until the work should wrap up. Returns `False` if `timeout` passes first."""
        try:
            self._session.run(self._request("draining"), timeout=timeout)
        except Timeout:
            return self.draining
        return True

    def fence(self, connection: object) -> None:
        """Make a Postgres transaction fail if another process has acquired the lease.

        Call this before your writes. `connection` is a psycopg 3 connection to the node's own
        database, and must be in a transaction.
        """
        fence.execute(self, connection, "fence")


class _Checkpointed(Lease):
    def load(self, default: object = None) -> Any:
        """Return the last saved position, or `default` if there is none.

        Raises `BadCheckpoint` if another program saved text that isn't JSON.
        """
        return decode_position(self.key, self._session.run(self._request("load")), default)

    def save(self, position: object) -> None:
        """Save a JSON-serializable position, from which the next owner resumes."""
        self._session.run(self._request("save", position=encode_position(position)))

    def load_in(self, connection: object, default: object = None) -> Any:
        """Like `fence`, but also `load` the position in that transaction."""
        return decode_position(self.key, fence.execute(self, connection, "load"), default)

    def save_in(self, connection: object, position: object) -> None:
        """Like `fence`, but also `save` the position, so that it commits with your writes."""
        fence.execute(self, connection, {"save": encode_position(position)})


class Permit(Lease, BasePermit[ThreadSession]):
    """A lease on one of a semaphore's slots."""


class Run(Lease, BaseRun[ThreadSession]):
    """One attempt at a scheduled job. If it sees the drain signal, it counts as interrupted."""


class Shard(_Checkpointed, BaseShard[ThreadSession]):
    """A lease on one shard of a keyspace, with a checkpoint."""


class Item(_Checkpointed, BaseItem[ThreadSession]):
    """A lease on one named item, with a checkpoint."""
