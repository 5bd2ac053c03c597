"""Recognizes the parent process of a development server.

It imports the application once, and then only restarts the child that serves it. Its services would
keep their leases through every edit, and run the old code.
"""

import os

# `signal.getsignal` is too slow to call for each batch of events.
from _signal import SIGTERM, getsignal  # type: ignore[import-not-found]

# Each reloader's module, and the variable that marks its child if that has the same signal handler.
_RELOADERS = {
    "django.utils.autoreload": "RUN_MAIN",
    "uvicorn.supervisors.basereload": None,
    "werkzeug._reloader": "WERKZEUG_RUN_MAIN",
}


def is_reloader() -> bool:
    """Return whether a reloader has taken over this process, usually after the node started."""
    module = getattr(getsignal(SIGTERM), "__module__", "")
    if module not in _RELOADERS:
        return False
    variable = _RELOADERS[module]
    return variable is None or os.environ.get(variable) != "true"
