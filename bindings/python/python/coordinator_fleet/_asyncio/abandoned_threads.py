"""Finds the threads that a cancellation has left running in `asyncio.to_thread`.

That function runs its job in a copy of the caller's context, which says whose work it is.
"""

from __future__ import annotations

import asyncio
import sys
from concurrent.futures import Future
from contextvars import Context, ContextVar
from traceback import walk_stack
from typing import Any

from .._core.session import running_sessions

# The leases that the current task, or the code that started it, has acquired.
_handles: ContextVar[tuple[int, ...]] = ContextVar("coordinator_leases", default=())


def track(handle: int) -> None:
    """Count the calls that the current task and its new tasks make as a lease's work."""
    held = (it for it in _handles.get() if any(it in s.leases for s in running_sessions()))
    _handles.set((*held, handle))


def abandoned_under(handle: int) -> list[Future[Any]]:
    """Return the running calls that were made under a lease, and whose caller was canceled."""
    module = sys.modules.get("concurrent.futures.thread")
    if module is None:
        return []
    run = module._WorkItem.run.__code__
    frames = (frame for top in sys._current_frames().values() for frame, _ in walk_stack(top))
    jobs = (frame.f_locals["self"] for frame in frames if frame.f_code is run)
    return [job.future for job in jobs if handle in _handles_of(job) and _is_abandoned(job.future)]


def _handles_of(job: object) -> tuple[int, ...]:
    from .._core.executor_jobs import call_of  # Many programs never need this.

    # The function is `partial(context.run, ...)`.
    context = getattr(getattr(call_of(job)[0], "func", None), "__self__", None)
    return context.get(_handles, ()) if isinstance(context, Context) else ()


def _is_abandoned(job: Any) -> bool:
    """A job that a background task still awaits may never end, and mustn't keep the lease."""
    # Only the callback that passes the result on refers to the caller's future.
    cells = (c for it in job._done_callbacks for c in getattr(it, "__closure__", None) or ())
    values = (cell.cell_contents for cell in cells)
    return any(isinstance(it, asyncio.Future) and it.cancelled() for it in values)
