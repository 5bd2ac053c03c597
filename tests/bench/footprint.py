"""Measures the load of an idle fleet on its store, and the WAL that locks write.

Usage, on Linux: python3 tests/bench/footprint.py idle|locks URL

It needs the Python package, psycopg and PyMySQL. Give it a superuser on a scratch server, because
it reads server-wide counters. A SQLite file must be on a disk, not on tmpfs. `locks` needs Postgres.
"""

import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from statistics import median
from urllib.parse import unquote, urlsplit

import psycopg
import pymysql
from coordinator_fleet.sync import Node

DAY = 86_400
WARM_UP_SECONDS = 45
# The default `checkpoint_timeout`, so that a sample has its share of full-page writes.
CHECKPOINT_SECONDS = 300
SAMPLE_SECONDS = 60
LOCK_USES = 600

WORKER = """
import sys
from coordinator_fleet.sync import Node

node = Node(sys.argv[1], group="footprint", ttl=int(sys.argv[2]))
node.shards("idle", count=16)(lambda shard: shard.wait_for_drain())
node.serve()
"""


@contextmanager
def fleet(url, size, ttl):
    """Runs idle processes that share 16 shards, and yields their IDs."""
    command = [sys.executable, "-c", WORKER, url, str(ttl)]
    with ExitStack() as stack:
        processes = []
        for _ in range(size):
            processes.append(stack.enter_context(subprocess.Popen(command)))
            stack.callback(processes[-1].terminate)
        time.sleep(WARM_UP_SECONDS)
        yield [process.pid for process in processes]
        if any(process.poll() is not None for process in processes):
            sys.exit("a process exited during the measurement")


def rate(counter, seconds):
    before = counter()
    time.sleep(seconds)
    return (counter() - before) / seconds


def wal_bytes(db):
    return int(db.execute("select pg_current_wal_insert_lsn() - '0/0'").fetchone()[0])


def idle_postgres(url):
    sessions = "select count(*) from pg_stat_activity where application_name like 'coordinator%'"
    with psycopg.connect(url, autocommit=True) as db:
        for ttl in (10, 30):
            with fleet(url, 5, ttl):
                db.execute("checkpoint")
                wal = rate(lambda: wal_bytes(db), CHECKPOINT_SECONDS) * DAY / 1e6
                (count,) = db.execute(sessions).fetchone()
                print(f"5 processes, TTL {ttl} s: {wal:.0f} MB of WAL a day, {count} connections")


def idle_mysql(url):
    parts = urlsplit(url)
    password = unquote(parts.password or "")
    db = pymysql.connect(
        host=parts.hostname, port=parts.port, user=parts.username, password=password
    )

    def status(name):
        with db.cursor() as cursor:
            cursor.execute("show global status like %s", [name])
            return int(cursor.fetchone()[1])

    separator = "&" if parts.query else "?"
    for ttl, poll in product((10, 30), ("100ms", "1s")):
        with fleet(f"{url}{separator}poll_interval={poll}", 12, ttl):
            queries = rate(lambda: status("Questions"), SAMPLE_SECONDS)
            count = status("Threads_connected") - 1
            print(
                f"12 processes, TTL {ttl} s, poll {poll}: {queries:.0f} queries/s, {count} connections"
            )


def disk_bytes(pid):
    return int(Path(f"/proc/{pid}/io").read_text().split("\nwrite_bytes:")[1].split()[0])


def idle_sqlite(url):
    for ttl in (10, 30):
        with fleet(url, 12, ttl) as pids:
            written = rate(lambda: sum(map(disk_bytes, pids)), SAMPLE_SECONDS)
            print(f"12 processes, TTL {ttl} s: {written * DAY / 1e9:.1f} GB a day")


def use(lock):
    began = time.monotonic()
    with lock("footprint"):
        pass
    return (time.monotonic() - began) * 1000


def locks(url):
    with psycopg.connect(url, autocommit=True) as db, Node(url, group="footprint") as node:
        for lock in (node.lock, node.write_lock):
            use(lock)
            before = wal_bytes(db)
            usual = median(use(lock) for _ in range(LOCK_USES))
            wal = (wal_bytes(db) - before) / LOCK_USES / 1000
            with db.transaction():
                db.execute("set transaction isolation level repeatable read")
                db.execute("select 1")
                times = [use(lock) for _ in range(LOCK_USES)]
            print(
                f"{lock.__name__}: {wal:.1f} KB of WAL and {usual:.1f} ms a use, "
                f"{median(times[-25:]):.1f} ms after {LOCK_USES} uses under an open snapshot"
            )


def idle(url):
    if url.startswith("postgres"):
        idle_postgres(url)
    elif url.startswith("sqlite"):
        idle_sqlite(url)
    else:
        idle_mysql(url)


if __name__ == "__main__":
    parts = {"idle": idle, "locks": locks}
    if len(sys.argv) != 3 or sys.argv[1] not in parts:
        sys.exit(__doc__)
    parts[sys.argv[1]](sys.argv[2])
