"""Graceful shutdown on SIGTERM, for as long as `serve` runs."""

import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from .session import Session

_serving: list[Session] = []
_forking = threading.local()


@contextmanager
def drain_on_sigterm(session: Session) -> Iterator[None]:
    """Drain on the first SIGTERM, unless the application handles that signal itself."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    _serving.append(session)
    if signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _handle)
    try:
        yield
    finally:
        _serving.remove(session)
        if all(it.is_inherited for it in _serving):
            _uninstall()


def _uninstall() -> None:
    if signal.getsignal(signal.SIGTERM) is _handle:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _handle(*_: object) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    # A child still gets here if the application's own handler calls this one.
    if all(session.is_inherited for session in _serving):
        signal.raise_signal(signal.SIGTERM)
    for session in _serving:
        session.drain()


if sys.platform != "win32":
    # A Python handler can't run during a C call, so a child that kept ours couldn't be terminated.
    # The signal is blocked until the child has removed it, or Python would discard an early one.

    def _before_fork() -> None:
        _forking.must_unblock = bool(_serving) and signal.SIGTERM not in signal.pthread_sigmask(
            signal.SIG_BLOCK, [signal.SIGTERM]
        )

    def _after_fork() -> None:
        if getattr(_forking, "must_unblock", False):
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])

    os.register_at_fork(after_in_child=_uninstall)
    os.register_at_fork(
        before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork
    )
