"""Adapts the blocking API to the process that hosts it."""

from __future__ import annotations

import select
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import CodeType, FrameType

from .._core.errors import Invalid

_SIGNAL_CHECK_INTERVAL = 0.1 if sys.platform == "win32" else 1.0


def check_threads() -> None:
    """Raise if background threads wouldn't run, because every wait would then hang."""
    if not getattr(sys.modules.get("uwsgi"), "has_threads", True):
        raise Invalid("uWSGI has disabled Python's threads; start it with `--enable-threads`")


def has_green_threads() -> bool:
    """Return whether a native wait could block other threads."""
    return "gevent" in sys.modules or "eventlet" in sys.modules


def waiter_for(descriptor: int) -> Callable[[], object]:
    """Return a function that waits until the descriptor is readable."""
    # `select` can't handle large descriptors, but eventlet removes `poll`.
    if not hasattr(select, "poll"):
        return partial(select.select, [descriptor], [], [])
    poller = select.poll()
    poller.register(descriptor, select.POLLIN)
    return poller.poll


def acquire(lock: threading.Lock, timeout: float | None) -> bool:
    """Wait for a lock in a way that Ctrl-C can interrupt, and return whether it was acquired."""
    if threading.current_thread() is not threading.main_thread():
        return lock.acquire(timeout=-1 if timeout is None else timeout)
    # A signal doesn't interrupt the wait on Windows, or if another thread happens to receive it.
    # Its handler then only runs once the wait has ended.
    deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
    while (left := deadline - time.monotonic()) > _SIGNAL_CHECK_INTERVAL:
        if lock.acquire(timeout=_SIGNAL_CHECK_INTERVAL):
            return True
    return lock.acquire(timeout=max(left, 0))


def before_executors_stop(callback: Callable[[], None]) -> None:
    """Call `callback` when the program ends, while executors still accept work.

    `atexit` is too late for that. This hook also runs before Python waits for other threads, so it
    is skipped if the program lives on in one of those, and waits for a program in an executor.
    """

    def call_if_program_has_ended() -> None:
        ours = {threading.main_thread(), *executor._threads_queues}
        ours.update(getattr(sys.modules.get("concurrent.futures.process"), "_threads_wakeups", ()))
        if all(thread.daemon or thread in ours for thread in threading.enumerate()):
            with suppress(KeyboardInterrupt):
                _wait_for_running_tasks(executor._worker.__code__)
                callback()

    # Hooks run in reverse order, and the executors register theirs on import. Registration fails if
    # the program has already ended.
    with suppress(RuntimeError, AttributeError):
        import concurrent.futures.thread as executor

        threading._register_atexit(call_if_program_has_ended)  # type: ignore[attr-defined]


def _wait_for_running_tasks(worker: CodeType) -> None:
    """Python would wait for them too. Executors don't expose them, except in a worker's frame."""
    frame: FrameType | None
    for frame in sys._current_frames().values():
        while frame and frame.f_code is not worker:
            frame = frame.f_back
        if task := frame and frame.f_locals.get("work_item"):
            with suppress(Exception):
                task.future.exception()
