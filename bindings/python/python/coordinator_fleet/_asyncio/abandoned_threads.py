"""Finds the threads that a cancellation has left running in `asyncio.to_thread`."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future
from traceback import walk_tb
from typing import Any

# Tests and tracing libraries replace `asyncio.to_thread`, but their wrappers call this code.
_TO_THREAD = ("asyncio.threads", "to_thread")


def abandoned_by(error: BaseException | None) -> list[Future[Any]]:
    """Return the running calls that `error`, or a cancellation behind it, has interrupted.

    A call in another task is only found if the task passed its own cancellation on.
    """
    jobs: list[Future[Any]] = []
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        traceback = error.__traceback__ if isinstance(error, asyncio.CancelledError) else None
        for frame, _ in walk_tb(traceback):
            if (frame.f_globals.get("__name__"), frame.f_code.co_name) == _TO_THREAD:
                from .._core import executor_jobs  # Many programs never need this.

                # The local variable is the only link between the call and its job.
                if call := frame.f_locals.get("func_call"):
                    jobs += executor_jobs.calling(call)
        error = error.__cause__ or error.__context__
    return jobs
