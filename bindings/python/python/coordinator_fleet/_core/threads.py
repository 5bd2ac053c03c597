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


def close_idle_connections() -> bool:
    """Close this thread's Django connections. Returns `False` instead if one has a transaction."""
    if connections := _django_connections():
        opened = [it for it in connections.all() if it.connection is not None]
        if any(it.in_atomic_block or not it.get_autocommit() for it in opened):
            return False
        connections.close_all()
    return True


def _django_connections() -> Any:
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    is_configured = getattr(settings, "configured", False)
    return is_configured and getattr(sys.modules.get("django.db"), "connections", None)
