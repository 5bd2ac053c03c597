"""The node's lock methods."""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any, Generic, TypeVar, cast

from .callers import site_of
from .errors import Invalid
from .misuse import HOW_TO_WAIT
from .protocol import Duration, encode

MethodT = TypeVar("MethodT", bound=Callable[..., Any])
LockT = TypeVar("LockT")
TryLockT = TypeVar("TryLockT")
SemaphoreT = TypeVar("SemaphoreT")
MultiLockT = TypeVar("MultiLockT")


def _creates_lock(method: MethodT) -> MethodT:
    """Record where a lock was created, and explain the options that other libraries have."""

    @wraps(method)
    def create(*args: object, **options: object) -> object:
        try:
            lock = method(*args, **options)
        except TypeError as error:
            if options.keys() & {"blocking", "blocking_timeout", "retry_count", "retry_delay"}:
                raise TypeError(f"{error}; {HOW_TO_WAIT}") from None
            raise
        lock._method = method.__name__
        lock._creator = site_of(sys._getframe().f_back)
        return lock

    return cast(MethodT, create)


class LockMethods(ABC, Generic[LockT, TryLockT, SemaphoreT, MultiLockT]):
    """Creates locks. Nothing is acquired until you enter one."""

    @_creates_lock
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

    @_creates_lock
    def try_lock(
        self,
        name: str,
        *,
        ttl: Duration | None = None,
        stall_limit: Duration | None = None,
        survive_restarts: bool = False,
    ) -> TryLockT:
        """Like `lock`, but the context manager yields `None` if the lock is held.

        The block runs either way, so check the value. A `with` statement without `as` can't, so it
        raises `TypeError` if the lock is held.
        """
        return self._try_lock(
            _acquire("lock", name, None, ttl, stall_limit, survive_restarts, wait=False)
        )

    @_creates_lock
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

    @_creates_lock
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

    @_creates_lock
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

    @_creates_lock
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
    **options: object,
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
        **options,
    )
