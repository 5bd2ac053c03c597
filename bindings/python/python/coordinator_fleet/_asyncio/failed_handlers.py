"""Stops a failed batch handler's other tasks from writing (C8).

`asyncio.gather` leaves those tasks running, so their next writes would follow the caller's
rollback, and commit on their own or with the next batch.
"""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager, suppress
from contextvars import Context, ContextVar
from typing import Any, TypeVar

from .._core.errors import Invalid

T = TypeVar("T")

# How long a failed handler's error waits for its connection, in seconds.
_INTERRUPT_TIMEOUT = 5

# Marks the error of a handler that left tasks running.
_HAS_STRAY_TASKS = "_coordinator_has_stray_tasks"


class _Handler:
    # Once the handler has failed, the SQLAlchemy session or connection that its tasks can't use.
    forbidden: object = None


# Identifies the enclosing handlers. A task inherits it from the code that starts it.
_handlers: ContextVar[tuple[_Handler, ...]] = ContextVar("coordinator_handlers", default=())


@asynccontextmanager
async def guard(connection: object) -> AsyncIterator[None]:
    """Run a handler. If it fails, close `connection` if its tasks could still write to it.

    Other failures leave it open, because the caller may record the error there. SQLAlchemy would
    reopen a closed session, so it rejects the tasks' statements instead.
    """
    from .._core import drivers, executor_jobs  # Many programs never need these.

    handler, outer = _Handler(), _handlers.get()
    _handlers.set((*outer, handler))
    try:
        yield
    except (Exception, asyncio.CancelledError) as error:
        _handlers.set(outer)
        is_busy = False
        try:
            if isinstance(error, Exception):
                is_busy = await _interrupt(connection)
        finally:
            # The thread of a `to_thread` call outlives its canceled task.
            if is_busy or _has_tasks(handler, connection) or executor_jobs.unfinished(connection):
                vars(error)[_HAS_STRAY_TASKS] = True
                handler.forbidden = drivers.before_sqlalchemy_writes(connection, _reject_if_late)
                await drivers.close_async(connection)
        raise
    else:
        _handlers.set(outer)


async def with_original_error(work: Awaitable[T]) -> T:
    """Await `work`. If its rollback fails because of `guard`, raise the handler's error instead."""
    try:
        return await work
    except Exception as error:
        if (original := _original(error)) is error:
            raise
    raise original  # outside the `except` clause, so that it keeps its own context


def _original(error: BaseException) -> BaseException:
    cause: BaseException | None = error
    while cause is not None:
        if _HAS_STRAY_TASKS in vars(cause):
            return cause
        if type(cause).__module__.partition(".")[0] not in ("asyncpg", "psycopg"):
            break
        cause = cause.__context__
    return error


def _reject_if_late(source: object, *_: object) -> None:
    target = getattr(source, "session", source)
    if any(handler.forbidden is target for handler in _handlers.get()):
        raise Invalid(
            "cannot run this statement, because it comes from a batch handler that has already "
            "failed"
        )


def _has_tasks(handler: _Handler, connection: object) -> bool:
    # asyncpg cancels a statement that timed out from a task of its own.
    ignored = {asyncio.current_task(), *getattr(connection, "_cancellations", ())}
    tasks = asyncio.all_tasks() - ignored
    return any(handler in _context(task).get(_handlers, ()) for task in tasks)


def _context(task: asyncio.Task[Any]) -> Context:
    if sys.version_info >= (3, 12):
        return task.get_context()
    # The C implementation has no such attribute, but lists its own context first.
    referents = [getattr(task, "_context", None), *gc.get_referents(task)]
    return next((it for it in referents if isinstance(it, Context)), Context())


async def _interrupt(connection: object) -> bool:
    """Fail the statements that are queued on `connection`. Return whether asyncpg is busy."""
    # Not `wait_for`, because psycopg keeps waiting for the server after a cancellation.
    task = asyncio.create_task(_abort_briefly(connection))
    try:
        await asyncio.wait([task], timeout=_INTERRUPT_TIMEOUT)
        return task.done() and task.result()
    finally:
        if task.cancel():
            await asyncio.sleep(0)  # lets the task free the connection for the rollback


async def _abort_briefly(connection: object) -> bool:
    from .._core import drivers

    async def run(sql: str) -> None:
        if driver := drivers.find_async(connection):
            await driver.run({"sql": sql, "parameters": [], "is_query": False})

    try:
        if drivers.is_idle_async(connection):
            return False  # the handler has rolled back, and a savepoint would begin a transaction
        await run("savepoint coordinator_failed")
        with suppress(Exception):
            await run("select cast('the handler of a batch failed' as integer)")
        # In an aborted transaction, a commit would roll back without an error.
        await run("rollback to savepoint coordinator_failed")
    except Exception as error:
        return drivers.is_busy_error(error)
    return False
