"""The asyncio context manager for locks and semaphores."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, Generic, ParamSpec, TypeVar, cast

from .._core.errors import Closed, CoordinatorError
from .._core.functions import check_kind
from .._core.locks import BaseLock, calling_generator
from .cancellation import CancelScope
from .leases import Lease
from .session import LoopSession

HeldT = TypeVar("HeldT", bound=Lease | None, covariant=True)
P = ParamSpec("P")
T = TypeVar("T")


class Lock(BaseLock[LoopSession, Lease], Generic[HeldT]):
    """Holds a lease during an `async with` block, or during each call to a decorated function.

    If the lease is lost, the block is canceled and `LeaseLost` is raised at its end, so catch that
    exception outside the block. Tasks can share and reuse one `Lock`.
    """

    async def __aenter__(self) -> HeldT:
        session = self._node._connected()
        session.check_loop()
        task = asyncio.current_task(session.loop)
        if task is None:
            raise RuntimeError("a lock must be acquired inside a task")
        acquiring = session.start(self._request)
        try:
            await session.wait(acquiring)
            if lease := self._open_block(session, acquiring, task, calling_generator()):
                lease._scope = CancelScope(task)
            return cast(HeldT, lease)
        except BaseException:
            session.cancel(acquiring)
            raise

    async def acquire(self) -> HeldT:
        """Acquire the lock without a block. You must call the lease's `release` afterward.

        No task is canceled if this lease is lost, so call its `check` between steps.
        """
        session = self._node._connected()
        session.check_loop()
        acquiring = session.start(self._handle_request())
        try:
            await session.wait(acquiring)
            if lease := self._admit(session, acquiring, _current_task()):
                lease._is_handle = True
            return cast(HeldT, lease)
        except BaseException:
            session.cancel(acquiring)
            raise

    async def __aexit__(
        self, _type: object, error: BaseException | None, _traceback: object
    ) -> None:
        lease = self._close_block(_current_task(), calling_generator())
        if lease is None:
            return
        scope, lease._scope = lease._scope, None
        is_canceled_by_loss = scope and scope.exit() and isinstance(error, asyncio.CancelledError)
        try:
            releasing = lease._start_release()
            # Don't delay a cancellation. A coroutine that is being destroyed can't wait at all.
            if error is None or isinstance(error, Exception):
                await lease._session.wait(releasing)
        except Closed:
            pass  # The work completed under the lease, and the shutdown released it.
        except CoordinatorError as lost:
            if error is None or is_canceled_by_loss:
                raise lost from error

    def __call__(
        self, function: Callable[P, Coroutine[Any, Any, T]]
    ) -> Callable[P, Coroutine[Any, Any, T]]:
        """Decorate a function so that each call holds the lock."""
        self._check_can_decorate()
        check_kind(function, is_async=True)

        @wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            async with self:
                return await function(*args, **kwargs)

        return locked


def _current_task() -> object:
    try:
        return asyncio.current_task()
    except RuntimeError:  # The loop has stopped, or the process has forked.
        return None
