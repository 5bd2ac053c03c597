"""Fencing the transactions of SQLAlchemy and the plain drivers, on Postgres and MySQL."""

from contextlib import contextmanager
from queue import Queue

import psycopg
import pytest
from sqlalchemy import create_engine, make_url, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from coordinator_fleet import Invalid, LeaseLost, Timeout
from support import DEADLINE, on, setting, soon

BLOCKING = [("postgres", "psycopg"), ("postgres", "psycopg2"), ("mysql", "pymysql")]
ASYNC = [("postgres", "psycopg"), ("postgres", "asyncpg"), ("mysql", "aiomysql")]


def database(url, driver):
    dialect = "mysql" if url.startswith("mysql") else "postgresql"
    base = make_url(setting("MYSQL_URL" if dialect == "mysql" else "POSTGRES_URL"))
    return base.set(drivername=f"{dialect}+{driver}", query={})


def supersede(url, unique):
    """Return SQL that records newer holders without the node noticing."""
    if url.startswith("mysql"):
        return text(f"update {unique}_counter set number = number + 1")
    return text(f"update {unique}.fence set token = token + 1")


@pytest.fixture
def engine(url, driver):
    engine = create_engine(database(url, driver))
    yield engine
    engine.dispose()


@contextmanager
def transaction(engine, kind):
    with engine.begin() as connection:
        yield {
            "connection": lambda: connection,
            "session": lambda: Session(connection),
            "scoped": lambda: scoped_session(sessionmaker(connection)),
            "driver": lambda: connection.connection.driver_connection,
        }[kind]()


@pytest.mark.parametrize(("url", "driver"), BLOCKING, indirect=["url"])
def test_blocking_transactions_are_fenced(url, unique, blocking, engine):
    items = Queue()
    blocking.items("tenants", ["100% :p1 $1"])(
        lambda item: items.put(item) or item.wait_for_drain()
    )
    item = items.get(timeout=DEADLINE)
    for count, kind in enumerate(["connection", "session", "scoped", "driver"]):
        with transaction(engine, kind) as db:
            item.save_in(db, item.load_in(db, default="") + ":'é")
        with pytest.raises(KeyError), transaction(engine, kind) as db:
            item.save_in(db, "rolled back")
            raise KeyError
        assert item.load() == ":'é" * (count + 1)
    with pytest.raises(LeaseLost, match="superseded"), blocking.locks(["a", "b"]) as held:
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as db:
            with pytest.raises(Invalid, match="requires a transaction"):
                held.fence(db)
            with pytest.raises(TypeError, match="engine"):
                held.fence(engine)
        with engine.begin() as db:
            held.fence(db)
            db.execute(supersede(url, unique))
            held.fence(db)
            pytest.fail("the fence accepted a stale token")


@pytest.mark.parametrize(("url", "driver"), ASYNC, indirect=["url"])
async def test_async_transactions_are_fenced(url, unique, node, driver):
    engine = create_async_engine(database(url, driver))
    with pytest.raises(LeaseLost, match="superseded"):
        async with node.lock("a") as held, AsyncSession(engine) as session, session.begin():
            connection = await session.connection()
            await held.fence(connection)
            await held.fence((await connection.get_raw_connection()).driver_connection)
            await session.execute(supersede(url, unique))
            await held.fence(session)
            pytest.fail("the fence accepted a stale token")
    await soon(engine.dispose())


@on("mysql")
def test_a_transaction_in_another_mysql_database_is_fenced(url, unique, blocking):
    store = database(url, "pymysql")
    engine = create_engine(store.set(database="information_schema"))
    with pytest.raises(LeaseLost, match="superseded"), blocking.lock("a") as held:
        with engine.begin() as db:
            held.fence(db)
            db.execute(supersede(url, f"{store.database}.{unique}"))
            held.fence(db)
            pytest.fail("the fence accepted a stale token")
    engine.dispose()


@pytest.mark.parametrize(("url", "driver"), BLOCKING[1:], indirect=["url"])
def test_locking_again_inside_the_fenced_transaction_raises(blocking, engine):
    with engine.begin() as db:
        with blocking.locks(["a", "b"]) as held:
            held.fence(db)
        with pytest.raises(Timeout, match="commit that transaction first"):
            blocking.lock("a").acquire()
    with blocking.lock("a", timeout=DEADLINE):
        pass


@on("postgres")
def test_a_snapshot_that_is_older_than_the_lock_does_not_end_the_lease(blocking):
    with psycopg.connect(setting("POSTGRES_URL")) as db:
        db.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        db.execute("select 1")
        with blocking.lock("a") as held:
            with pytest.raises(Invalid, match="before the transaction's first query"):
                held.fence(db)
            db.rollback()
            held.fence(db)
            db.commit()
