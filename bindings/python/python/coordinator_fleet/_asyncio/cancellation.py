"""Cancels a block, and tells that cancellation apart from others, as `asyncio.timeout` does."""

from __future__ import annotations

import asyncio
import sys
from typing import Any

# How long canceled work has to clean up before it is canceled again.
_REPEAT_INTERVAL = 1


class CancelScope:
    """The part of a task that runs under one lease."""

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self._task = task
        self._earlier_requests = _cancelling(task)
        self._requests = 0
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_canceled(self) -> bool:
        return self._timer is not None

    def cancel(self) -> None:
        """Cancel the task repeatedly until it leaves the scope.

        One request isn't enough. Before Python 3.12, even `asyncio.wait_for` can swallow it.
        """
        if self._timer:
            self._timer.cancel()
        if not self._task.done():
            self._requests += 1
            _cancel(self._task)
            self._timer = self._task.get_loop().call_later(_REPEAT_INTERVAL, self.cancel)

    def exit(self) -> bool:
        """Withdraw this scope's cancellations, and return whether they were the only ones."""
        if not self._timer:
            return False
        self._timer.cancel()
        remaining = [_uncancel(self._task) for _ in range(self._requests)]
        return remaining[-1] <= self._earlier_requests


if sys.version_info >= (3, 11):

    def _cancelling(task: asyncio.Task[Any]) -> int:
        return task.cancelling()

    def _cancel(task: asyncio.Task[Any]) -> None:
        task.cancel()

    def _uncancel(task: asyncio.Task[Any]) -> int:
        return task.uncancel()

else:
    _COUNTED = "the lease was lost"

    class _CountingCancel:
        """Replaces one task's `cancel` method, because Python 3.10 doesn't count the requests.

        It is only installed from a loss to the end of the block. Libraries can't withdraw their
        requests on 3.10, so counting any earlier would include timeouts that were already handled.

        A `task.cancel` that was bound earlier, such as for a signal handler, bypasses this. We
        detect it by the message it overwrites, unless it interrupts the block's cleanup. In that
        case the block raises `LeaseLost` instead of `CancelledError`.
        """

        def __init__(self, task: Any) -> None:
            waiter = task._fut_waiter
            self.requests = int(task._must_cancel or (waiter is not None and waiter.cancelled()))
            self.scopes = 0
            self._task, self._cancel = task, task.cancel
            task._cancel_message = _COUNTED

        def __call__(self, msg: object = None) -> Any:
            self.add(1)
            is_canceled = self._cancel(msg)
            self._task._cancel_message = _COUNTED
            return is_canceled

        def add(self, change: int) -> None:
            was_bypassed = self._task._cancel_message is not _COUNTED
            self._task._cancel_message = _COUNTED
            self.requests += change + was_bypassed

    def _cancelling(task: Any) -> int:
        return getattr(task.cancel, "requests", 0)

    def _cancel(task: Any) -> None:
        if not isinstance(task.cancel, _CountingCancel):
            task.cancel = _CountingCancel(task)
        task.cancel.scopes += 1
        task.cancel()

    def _uncancel(task: Any) -> int:
        counter: _CountingCancel = task.cancel
        counter.add(-1)
        counter.scopes -= 1
        if not counter.scopes:
            del task.cancel
        return counter.requests
