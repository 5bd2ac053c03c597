"""Limits how many of a service's threads are active, and so how many connections they use."""

from __future__ import annotations

import threading
import time
from collections import deque
from typing import Any

from .._core.lease import BaseLease

_CHECK_INTERVAL = 0.5
_WARN_AFTER = 60


class Turns:
    """A semaphore that serves its waiters in order, and stops waiting when a lease is lost."""

    def __init__(self, name: str, limit: int) -> None:
        self._name = name
        self._free = limit
        self._waiters: deque[threading.Event] = deque()
        self._lock = threading.Lock()
        self._passed_at = time.monotonic()

    def take(self, lease: BaseLease[Any]) -> None:
        """Wait for a turn. This counts as progress."""
        with self._lock:
            if self._free:
                self._free -= 1
                self._passed_at = time.monotonic()
                return
            self._waiters.append(turn := threading.Event())
        try:
            while not turn.wait(_CHECK_INTERVAL):
                lease.progress()
                self._report_starvation(lease)
        except BaseException:
            with self._lock:
                if not turn.is_set():
                    self._waiters.remove(turn)
                    raise
            self.give_back()
            raise

    def give_back(self) -> None:
        """Pass a turn to the thread that has waited longest."""
        with self._lock:
            self._passed_at = time.monotonic()
            if self._waiters:
                self._waiters.popleft().set()
            else:
                self._free += 1

    def _report_starvation(self, lease: BaseLease[Any]) -> None:
        with self._lock:
            if time.monotonic() - self._passed_at < _WARN_AFTER:
                return
            self._passed_at = time.monotonic()
        lease._session.log(
            "error",
            "%d threads of `%s` can't run, because its active ones haven't waited in `every` for "
            "%d s; loop on `every`, or raise `concurrency`",
            len(self._waiters),
            self._name,
            _WARN_AFTER,
        )
