"""Moves services from the parent process of a development server to its child.

The parent imports the application once, and then only restarts the child that serves it, so its
services would keep running the old code. But some programs start them only there, so the parent
keeps each one until the child has claimed it, in a temporary directory.
"""

import atexit
import os
import sys

# `signal.getsignal` is too slow to call for each batch of events.
from _signal import SIGTERM, getsignal  # type: ignore[import-not-found]
from collections.abc import Iterable
from contextlib import suppress
from functools import cache

# Each reloader's module, and the variable that marks its child if that has the same signal handler.
_RELOADERS = {
    "django.utils.autoreload": "RUN_MAIN",
    "uvicorn.supervisors.basereload": None,
    "werkzeug._reloader": "WERKZEUG_RUN_MAIN",
}

# uvicorn starts its child with `multiprocessing`, and doesn't mark it.
MAY_HAVE_RELOADER = "--multiprocessing-fork" in sys.orig_argv or any(
    os.environ.get(variable) == "true" for variable in _RELOADERS.values() if variable
)


def is_reloader() -> bool:
    """Return whether a reloader has taken over this process, usually after the node started."""
    module = getattr(getsignal(SIGTERM), "__module__", "")
    if module not in _RELOADERS:
        return False
    variable = _RELOADERS[module]
    return variable is None or os.environ.get(variable) != "true"


def claim(group: str, services: Iterable[str]) -> None:
    """Tell the parent which services this process runs. Repeat it, as the parent may be late."""
    with suppress(OSError):  # Only a reloader has a directory.
        directory = _directory(os.getppid())
        claimed = os.listdir(directory)
        for entry in {_entry(group, it) for it in services}.difference(claimed):
            os.mkdir(os.path.join(directory, entry))


def is_claimed(group: str, service: str) -> bool:
    """Return whether a child of this reloader has started a service."""
    try:
        return _entry(group, service) in os.listdir(_create_directory(os.getpid()))
    except OSError:
        return False


@cache
def _create_directory(pid: int) -> str:
    from shutil import rmtree

    path = _directory(pid)
    rmtree(path, ignore_errors=True)  # A process that was killed may have had the same ID.
    os.mkdir(path, 0o700)
    atexit.register(rmtree, path, ignore_errors=True)
    return path


def _directory(pid: int) -> str:
    from tempfile import gettempdir

    return os.path.join(gettempdir(), f"coordinator-reloader-{pid}")


def _entry(group: str, service: str) -> str:
    from hashlib import sha256

    return sha256(ascii((group, service)).encode()).hexdigest()
