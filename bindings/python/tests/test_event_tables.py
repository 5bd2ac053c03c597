"""Waiting for rows that are safe to read. The manual's test runs the complete consumer."""

from queue import Queue

import psycopg
import pytest

from coordinator_fleet import Invalid
from support import DEADLINE, on, setting

pytestmark = on("postgres")


@pytest.fixture
def events(postgres, unique):
    """Return a function that creates a table in the node's schema, once that exists."""

    def create(column="id bigserial"):
        postgres.execute(f"create table {unique}.events ({column})")
        postgres.execute(f"insert into {unique}.events default values")
        return f"{unique}.events"

    return create


async def test_the_bound_stays_below_an_open_writer(node, postgres, events):
    table = events()
    async with node.lock("a") as held:
        assert await held.wait_for_rows(table, after=0) == 1
        with psycopg.connect(setting("POSTGRES_URL")) as writer:
            writer.execute(f"insert into {table} default values")
            postgres.execute(f"insert into {table} default values")
            assert await held.wait_for_rows(table, after=0) == 1
        assert await held.wait_for_rows(table, after=1) == 3


def test_the_wait_ends_when_the_work_should_drain(blocking, events):
    table = events(f"seq bigint generated always as identity (start {2**60 + 1})")
    bounds = Queue()

    @blocking.shards("orders", count=1)
    def consume(shard):
        position = 0
        while position is not None:
            position = shard.wait_for_rows(table, after=position, column="seq")
            bounds.put(position)

    assert bounds.get(timeout=DEADLINE) == 2**60 + 1
    blocking.close()
    assert bounds.get(timeout=DEADLINE) is None


async def test_mistakes_are_explained(node, events):
    table = events("id bigint generated always as identity (cache 20)")
    async with node.lock("a") as held:
        with pytest.raises(Invalid, match="cache 1"):
            await held.wait_for_rows(table, after=0)
        with pytest.raises(Invalid, match="`after` must be an ID"):
            await held.wait_for_rows(table, after=None)
