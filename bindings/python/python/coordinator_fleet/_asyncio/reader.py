"""Watches a socket on any event loop."""

from __future__ import annotations

import asyncio
import select
import threading
from collections.abc import Callable
from contextlib import suppress

from .._core.threads import spawn
from .._native import Bridge


class Reader:
    """Calls a function on the loop whenever a bridge's socket is readable.

    The default loop on Windows has no `add_reader`, so a thread waits for the socket there. A task
    wouldn't do, because `asyncio.run` cancels every task before the node has drained.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, bridge: Bridge, callback: Callable[[], None]
    ) -> None:
        self._loop, self._descriptor, self._callback = loop, bridge.fileno(), callback
        self._is_closed = False
        self._handled: threading.Semaphore | None = None
        try:
            loop.add_reader(self._descriptor, callback)
        except NotImplementedError:
            handled = self._handled = threading.Semaphore(0)
            spawn("events", lambda: self._relay(bridge, handled))

    def close(self) -> None:
        """Stop watching. The socket must be readable from now on, so that the thread wakes up."""
        self._is_closed = True
        if self._handled:
            self._handled.release()
        elif not self._loop.is_closed():
            self._loop.remove_reader(self._descriptor)

    def _relay(self, bridge: Bridge, handled: threading.Semaphore) -> None:
        def call() -> None:
            try:
                if not self._is_closed:
                    self._callback()
            finally:
                handled.release()

        with suppress(RuntimeError):  # The loop has closed.
            while not self._is_closed:
                select.select([bridge], [], [])
                self._loop.call_soon_threadsafe(call)
                # The socket stays readable until the callback has run.
                handled.acquire()
