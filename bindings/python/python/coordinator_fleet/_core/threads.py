"""Starts the threads that run the user's code, and cleans up after it."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any


def spawn(name: str, target: Callable[[], None]) -> None:
    """Start a daemon thread, so that stuck work can't keep the process from exiting."""
    threading.Thread(target=target, name=f"coordinator {name}", daemon=True).start()


@contextmanager
def closing_connections() -> Iterator[None]:
    """Close this thread's Django connections afterward, as Django does after a request."""
    try:
        yield
    finally:
        if connections := _django_connections():
            connections.close_all()


def close_idle_connections() -> None:
    """Close this thread's Django connections, except those that are in a transaction."""
    if connections := _django_connections():
        for it in connections.all():
            if it.connection is not None and not it.in_atomic_block and it.get_autocommit():
                it.close()


def _django_connections() -> Any:
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    is_configured = getattr(settings, "configured", False)
    return is_configured and getattr(sys.modules.get("django.db"), "connections", None)
