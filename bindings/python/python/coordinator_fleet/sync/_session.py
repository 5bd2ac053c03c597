"""Runs a session on threads."""

from __future__ import annotations

import select
import sys
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from .._core.errors import Invalid, Timeout
from .._core.functions import check_not_coroutine
from .._core.lease import BaseLease
from .._core.operation import Operation
from .._core.protocol import Fields, decode, translate
from .._core.session import Callback, Service, Session
from .._native import BridgeError

_EXIT_POLL_INTERVAL = 0.02


class ThreadSession(Session):
    """Handles events on one thread, and runs each piece of work on another.

    They are daemon threads, because Python joins all others before `atexit` can ask them to drain.
    """

    def __init__(self, options: Fields, credentials: Callback | None) -> None:
        self._working: set[BaseLease[Any]] = set()
        self._listener: int | None = None
        super().__init__(options, credentials)
        try:
            _spawn("events", self._listen)
        except BaseException:
            self.retire()
            raise

    def start_short(self, request: str, operation: Operation | None = None) -> Operation:
        """Receive a prompt result on the caller's thread, instead of through the listener."""
        # A native wait would block gevent's other greenlets.
        if "gevent" in sys.modules:
            return super().start_short(request, operation)
        operation = operation or Operation()
        try:
            if event := self.bridge.start_and_wait(request, operation, self._pending):
                self._handle(decode(event), [])
        except BridgeError as error:
            raise translate(error) from None
        return operation

    def wait(self, operation: Operation, timeout: float | None = None) -> Any:
        """Return an operation's result. A timeout or interrupt leaves the operation running."""
        if not operation.done:
            if threading.get_ident() == self._listener:
                raise Invalid("a log handler can't wait for the node; use a `QueueHandler`")
            done = threading.Lock()
            done.acquire()
            operation.add_callback(done.release)
            try:
                if not done.acquire(timeout=-1 if timeout is None else _check_timeout(timeout)):
                    raise Timeout(f"timed out after {timeout}s")
            finally:
                operation.remove_callback(done.release)
        return operation.result()

    def run(self, request: str, payload: bytes = b"", timeout: float | None = None) -> Any:
        """Return a request's result. A timeout or interrupt cancels the request."""
        operation = self.start(request, payload)
        try:
            return self.wait(operation, timeout)
        finally:
            if not operation.done:
                self.cancel(operation)

    def close(self, *, log_only: bool) -> None:
        """Close the node, and wait for that unless the caller's own lease would prevent it."""
        self.drain()
        if not self.is_inherited and not self.is_held_by(threading.current_thread()):
            self.wait(self.closed)
            self.may_restart = True
            self.report_close(log_only=log_only)

    def _listen(self) -> None:
        self._listener = threading.get_ident()
        poller = select.poll()
        poller.register(self.bridge.fileno(), select.POLLIN)
        while not self.is_stopped and not self.is_inherited:
            poller.poll()
            self.dispatch()
        self._listener = None

    def _spawn_work(self, service: Service, lease: BaseLease[Any]) -> None:
        self._working.add(lease)
        try:
            _spawn(lease.key, lambda: self._work(service, lease))
        except RuntimeError as error:  # The process is out of threads, or is exiting.
            self._working.discard(lease)
            (self.finish if self.is_draining else self.fail)(lease, error)

    def _work(self, service: Service, lease: BaseLease[Any]) -> None:
        lease._owner = threading.current_thread()
        try:
            lease.check()
            check_not_coroutine(service.work, service.work(lease))
        except BaseException as error:
            self.fail(lease, error)
        else:
            self.finish(lease)
        finally:
            self._working.discard(lease)

    def _spawn_callback(self, handle: int, callback: Callback) -> None:
        try:
            _spawn(callback.name, lambda: self._reply(handle, callback))
        except RuntimeError:
            # Python 3.12 can't start threads during exit, when releases may still need credentials.
            if callback is self._credentials:
                self._reply(handle, callback)
            else:
                self.call("reply", id=handle, error="cannot start a thread for the callback")

    def _reply(self, handle: int, callback: Callback) -> None:
        try:
            value = callback.function()
            if isinstance(value, Awaitable):
                import asyncio

                value = asyncio.run(asyncio.wait_for(value, None))
            self.call("reply", id=handle, value=callback.convert(value))
        except BaseException as error:
            self.reject(handle, callback, error)

    def _on_lost(self, lease: BaseLease[Any]) -> None:
        """Threads can't be interrupted. The work finds out the next time it uses the lease."""

    def _on_stopped(self) -> None:
        """Stopping the bridge wakes the listener, which then exits."""

    def _on_exit(self) -> None:
        # Services get their drain timeout. Like Python, don't wait for the user's daemon threads.
        while not self.closed.done and (self._working or not self.leases):
            with suppress(Timeout):
                self.wait(self.closed, _EXIT_POLL_INTERVAL)


def _spawn(name: str, target: Callable[[], None]) -> None:
    threading.Thread(target=target, name=f"coordinator {name}", daemon=True).start()


def _check_timeout(timeout: float) -> float:
    if not timeout >= 0:
        raise Invalid("timeout: must not be negative")
    return min(timeout, threading.TIMEOUT_MAX)
