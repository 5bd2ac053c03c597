"""The set of the recipes in `tenants`, using only what 0.1.4 offers."""

import os
import signal
import sys
import time

import psycopg
from coordinator_fleet.sync import Node

url = os.environ["DATABASE_URL"]
node = Node(url, group="billing")


def tenants():
    with psycopg.connect(url) as db:
        return db.execute("select id::text, cron from tenants").fetchall()


@node.schedules("reports", tenants)
def report(run):
    print(f"report for {run.name} due at {run.due.isoformat()}")


# In 0.1.4, `serve` misses a SIGTERM that a job's thread receives.
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with node:
    while True:
        time.sleep(0.1)
