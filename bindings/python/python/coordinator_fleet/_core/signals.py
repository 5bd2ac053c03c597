"""Graceful shutdown on SIGTERM, for as long as `serve` runs."""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from .session import Session

_serving: list[Session] = []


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
        if not _serving and signal.getsignal(signal.SIGTERM) is _handle:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _handle(*_: object) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    # A forked child inherits this handler, but should still terminate.
    if all(session.is_inherited for session in _serving):
        signal.raise_signal(signal.SIGTERM)
    for session in _serving:
        session.drain()
