"""Cancels a block, and tells that cancellation apart from others, as `asyncio.timeout` does."""

from __future__ import annotations

import asyncio
import sys
from typing import Any


class CancelScope:
    """The part of a task that runs under one lease."""

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self._task = task
        self._earlier_requests = _cancelling(task)
        self._is_canceled = False

    def cancel(self) -> None:
        """Cancel the task, at most once."""
        if not self._is_canceled:
            self._is_canceled = True
            _cancel(self._task)

    def exit(self) -> bool:
        """Withdraw this scope's cancellation, and return whether it was the only one."""
        return self._is_canceled and _uncancel(self._task) <= self._earlier_requests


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
