"""Runs fence statements on the user's connection, without importing any database driver."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .errors import Invalid
from .lease import BaseLease


def execute(lease: BaseLease[Any], connection: Any, action: object) -> Any:
    """Fence a blocking connection, and return the stored position if `action` loads it."""
    if not _is_instance(connection, "psycopg", "Connection"):
        raise _unsupported(connection, "psycopg.Connection")
    with _psycopg_cursor(connection, "Cursor") as cursor:
        with _statement(lease, action) as (sql, parameters):
            return cursor.execute(_psycopg_sql(sql), parameters).fetchone()[1]


async def execute_async(lease: BaseLease[Any], connection: Any, action: object) -> Any:
    """Fence an asyncio connection, and return the stored position if `action` loads it."""
    if _is_instance(connection, "asyncpg", "Connection"):
        _require_transaction(connection.is_in_transaction())
        with _statement(lease, action) as (sql, parameters):
            return await connection.fetchval(sql, *parameters, column=1)
    if not _is_instance(connection, "psycopg", "AsyncConnection"):
        raise _unsupported(connection, "psycopg.AsyncConnection or asyncpg.Connection")
    async with _psycopg_cursor(connection, "AsyncCursor") as cursor:
        with _statement(lease, action) as (sql, parameters):
            await cursor.execute(_psycopg_sql(sql), parameters)
            return (await cursor.fetchone())[1]


@contextmanager
def _statement(lease: BaseLease[Any], action: object) -> Iterator[tuple[str, list[str]]]:
    """Yield the SQL and its parameters, and translate the errors that concern the lease."""
    statement = lease._session.call("fence", lease=lease._handle, action=action)
    try:
        yield statement["sql"], statement["parameters"]
    except Exception as error:
        code, diagnostic = getattr(error, "sqlstate", None), getattr(error, "diag", None)
        detail = diagnostic.message_detail if diagnostic else getattr(error, "detail", None)
        lease._session.call("fence_failed", lease=lease._handle, code=code, detail=detail)
        raise


def _is_instance(value: object, module: str, name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def _psycopg_cursor(connection: Any, cursor_type: str) -> Any:
    # Without autocommit, the statement itself begins a transaction.
    status = connection.info.transaction_status.name
    _require_transaction(not connection.autocommit or status not in ("IDLE", "ACTIVE"))
    # The connection's own factories could change the placeholder syntax or the row type.
    psycopg = sys.modules["psycopg"]
    return getattr(psycopg, cursor_type)(connection, row_factory=psycopg.rows.tuple_row)


def _psycopg_sql(sql: str) -> str:
    return re.sub(r"(?<=[( ])\$\d", "%s", sql.replace("%", "%%"))


def _require_transaction(is_in_transaction: bool) -> None:
    if not is_in_transaction:
        raise Invalid("fencing requires a transaction; use `connection.transaction()`")


def _unsupported(connection: object, expected: str) -> TypeError:
    found = f"{type(connection).__module__}.{type(connection).__name__}"
    return TypeError(f"expected the {expected} that runs your transaction, not {found}")
