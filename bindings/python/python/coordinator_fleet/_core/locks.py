"""The node's lock methods, and the state of a lock's context manager."""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Any, Generic, TypeVar

from .errors import Invalid
from .lease import BaseLease, SessionT
from .node import BaseNode
from .operation import Operation
from .protocol import Duration, decode, encode

LeaseT = TypeVar("LeaseT", bound=BaseLease[Any])
LockT = TypeVar("LockT")
TryLockT = TypeVar("TryLockT")
SemaphoreT = TypeVar("SemaphoreT")
MultiLockT = TypeVar("MultiLockT")

# `CO_GENERATOR | CO_ASYNC_GENERATOR`, without the slow import of `inspect`.
_GENERATOR_FLAGS = 0x20 | 0x200


class LockMethods(ABC, Generic[LockT, TryLockT, SemaphoreT, MultiLockT]):
    """Creates locks. Nothing is acquired until you enter one."""

    def lock(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        ttl: Duration | None = None,
        stall_limit: Duration | None = None,
        survive_restarts: bool = False,
    ) -> LockT:
        """Return an exclusive lock to use as a context manager or decorator. It isn't reentrant.

        Args:
            name: The lock's name within the group.
            timeout: How long to wait before raising `Timeout`. Zero makes one attempt, and the
                default is to wait indefinitely.
            ttl: Overrides the node's TTL.
            stall_limit: Lets the lease expire if the work goes this long without calling `progress`
                or iterating over `every`. Off by default.
            survive_restarts: Whether to keep the lock while Postgres restarts. In exchange, a
                crashed holder blocks the lock for up to one TTL instead of freeing it immediately.
        """
        return self._lock(_acquire("lock", name, timeout, ttl, stall_limit, survive_restarts))

    def try_lock(
        self,
        name: str,
        *,
        ttl: Duration | None = None,
        stall_limit: Duration | None = None,
        survive_restarts: bool = False,
    ) -> TryLockT:
        """Like `lock`, but the context manager yields `None` if the lock is held.

        The block runs either way, so check the value.
        """
        return self._try_lock(
            _acquire("lock", name, None, ttl, stall_limit, survive_restarts, wait=False)
        )

    def semaphore(
        self,
        name: str,
        limit: int,
        *,
        timeout: Duration | None = None,
        ttl: Duration | None = None,
        stall_limit: Duration | None = None,
        survive_restarts: bool = False,
        allow_other_limits: bool = False,
    ) -> SemaphoreT:
        """Like `lock`, but allows up to `limit` holders (at most 256).

        A call that finds a holder with a different limit fails. To change the limit in a rolling
        deploy, pass `allow_other_limits=True` along with the new one.
        """
        kind = {"semaphore": {"limit": limit}}
        options = (timeout, ttl, stall_limit, survive_restarts)
        request = _acquire(kind, name, *options, allow_other_limits=allow_other_limits)
        return self._semaphore(request)

    def read_lock(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        ttl: Duration | None = None,
        stall_limit: Duration | None = None,
        survive_restarts: bool = False,
    ) -> LockT:
        """Like `lock`, but allows up to 64 readers while no process holds the `write_lock`."""
        return self._lock(_acquire("read", name, timeout, ttl, stall_limit, survive_restarts))

    def write_lock(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        ttl: Duration | None = None,
        stall_limit: Duration | None = None,
        survive_restarts: bool = False,
    ) -> LockT:
        """Like `lock`, but also excludes holders of the `read_lock`. It is slower to acquire."""
        return self._lock(_acquire("write", name, timeout, ttl, stall_limit, survive_restarts))

    def locks(
        self,
        names: Iterable[str],
        *,
        timeout: Duration | None = None,
        ttl: Duration | None = None,
        stall_limit: Duration | None = None,
        survive_restarts: bool = False,
    ) -> MultiLockT:
        """Like `lock`, but holds up to 256 locks as one. Their order can't cause a deadlock.

        Each lock has its own token, which `token_of` returns. `fence` checks all of them.
        """
        if isinstance(names, str) or not isinstance(names, Iterable):
            raise Invalid(f"names: expected a list of strings, not {type(names).__name__}")
        kind = {"all": {"names": list(names)}}
        return self._locks(_acquire(kind, "", timeout, ttl, stall_limit, survive_restarts))

    @abstractmethod
    def _locks(self, request: str) -> MultiLockT: ...

    @abstractmethod
    def _lock(self, request: str) -> LockT: ...

    @abstractmethod
    def _try_lock(self, request: str) -> TryLockT: ...

    @abstractmethod
    def _semaphore(self, request: str) -> SemaphoreT: ...


def _acquire(
    kind: object,
    name: str,
    timeout: Duration | None,
    ttl: Duration | None,
    stall_limit: Duration | None,
    survive_restarts: bool,
    *,
    wait: bool = True,
    allow_other_limits: bool = False,
) -> str:
    return encode(
        "acquire",
        kind=kind,
        name=name,
        wait=wait,
        timeout=timeout,
        ttl=ttl,
        stall_limit=stall_limit,
        survive_restarts=survive_restarts,
        allow_other_limits=allow_other_limits,
    )


def calling_generator() -> object:
    """Return the frame of the generator that is entering or exiting a lock, if there is one.

    A generator can move between threads or tasks, as FastAPI's dependencies do, and several can
    interleave in one. Only its frame identifies its block.
    """
    frame = sys._getframe(1).f_back
    while frame and frame.f_globals.get("__name__") == "contextlib":  # Look past an exit stack.
        frame = frame.f_back
    return frame if frame and frame.f_code.co_flags & _GENERATOR_FLAGS else None


class BaseLock(Generic[SessionT, LeaseT]):
    """Tracks a lock's open blocks, so that tasks or threads can share one lock object."""

    def __init__(
        self,
        node: BaseNode[SessionT],
        request: str,
        lease_type: type[LeaseT],
        *,
        waits: bool = True,
    ) -> None:
        self._node = node
        self._request = request
        self._lease_type = lease_type
        self._waits = waits
        self._blocks: list[tuple[object, object, LeaseT | None]] = []

    def _handle_request(self) -> str:
        return encode("acquire", **decode(self._request)["acquire"], is_handle=True)

    def _admit(self, session: SessionT, acquired: Operation, owner: object) -> LeaseT | None:
        if not acquired.value:
            return None
        lease = self._lease_type(session, acquired.value)
        lease._owner = owner
        session.admit(lease)
        return lease

    def _open_block(
        self, session: SessionT, acquired: Operation, owner: object, generator: object
    ) -> LeaseT | None:
        lease = self._admit(session, acquired, owner)
        self._blocks.append((generator or owner, owner, lease))
        return lease

    def _close_block(self, owner: object, generator: object) -> LeaseT | None:
        blocks = self._blocks.copy()
        # Frameworks may enter and exit a block in different tasks or threads.
        if len(blocks) != 1:
            own = [block for block in blocks if block[0] is (generator or owner)]
            # An exit stack can also be closed outside the generator that filled it.
            blocks = own or [block for block in blocks if block[1] is owner]
        if not blocks:
            raise RuntimeError(
                "a shared lock must be exited by the task or thread that entered it; "
                "call `node.lock` or `node.semaphore` for each use instead of sharing the result"
            )
        self._blocks.remove(blocks[-1])
        return blocks[-1][2]

    def _check_can_decorate(self) -> None:
        if not self._waits:
            raise TypeError("try_lock cannot be a decorator; use lock(name, timeout=0)")
