"""What an operator sees when a table's handler fails or can't start."""

import os
import re
import subprocess
import threading

import psycopg
import pytest

from coordinator_fleet import sync
from support import DEADLINE, block_until, on, setting

pytestmark = on("postgres")


def create_events(postgres, schema, rows):
    table = f"{schema}.events"
    postgres.execute(f"create table {table} (id bigserial primary key)")
    postgres.execute(f"insert into {table} select from generate_series(1, {rows})")
    return table


@pytest.mark.parametrize(("poison", "recovers"), [(1, False), (60, False), (60, True)])
def test_the_logged_command_skips_only_the_poison_row(
    url, postgres, unique, caplog, poison, recovers
):
    def advice():
        return re.search(rf"row {poison} of .* keeps failing.* run `(.*)`", caplog.text)

    def run_advice():
        env = {"PATH": os.path.dirname(setting("CLI")), "COORDINATOR_URL": url}
        options = {"env": env, "capture_output": True, "text": True, "timeout": DEADLINE}
        return subprocess.run(advice()[1], shell=True, check=False, **options)

    def applied():
        return [id for (id,) in postgres.execute(f"select id from {unique}.applied order by id")]

    is_fixed = threading.Event()
    with sync.Node(url, group="Ann's bank") as node:
        table = create_events(postgres, unique, 150)
        postgres.execute(f"create table {unique}.applied (id bigint)")

        @node.shards("balances", count=1, restart_at_most=0.1)
        def consume(shard):
            with psycopg.connect(setting("POSTGRES_URL"), autocommit=True) as db:
                for batch in shard.batches(table):
                    with db.transaction(), batch.claim_in(db) as ids:
                        db.execute(f"insert into {unique}.applied select unnest(%s::int[])", [ids])
                        if poison in ids and not is_fixed.is_set():
                            raise ValueError("a bad row")

        block_until(advice)
        assert applied() == list(range(1, poison))
        if recovers:
            is_fixed.set()
        else:
            assert run_advice().returncode == 0
        block_until(lambda: 150 in applied())
        assert applied() == [id for id in range(1, 151) if recovers or id != poison]

        assert "its position has moved" in run_advice().stderr
        position = f"select position from {unique}.shards where keyspace = 'balances'"
        assert postgres.execute(position).fetchall() == [("150",)]


def test_a_shard_that_has_not_started_its_loop_shows_as_lag(url, postgres, unique):
    def is_behind_by(ids):
        return f'coordinator_table_ids_behind{{keyspace="a"}} {ids}\n' in node.metrics()

    first_has_caught_up, pool_has_room = threading.Event(), threading.Event()
    with sync.Node(url, group="test", metrics=True) as node:
        table = create_events(postgres, unique, 10)

        @node.shards("a", count=2)
        def consume(shard):
            if shard.id == 1:
                shard.save(3)
                pool_has_room.wait()
            with psycopg.connect(setting("POSTGRES_URL"), autocommit=True) as db:
                for batch in shard.batches(table, key="id"):
                    with db.transaction(), batch.claim_in(db):
                        pass
                    first_has_caught_up.set()

        try:
            assert first_has_caught_up.wait(DEADLINE)
            block_until(lambda: is_behind_by(7))
        finally:
            pool_has_room.set()
        block_until(lambda: is_behind_by(0))
