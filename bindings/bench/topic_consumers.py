"""Compares `consume` on a backlog with a replay through `until_drain`, which saves nothing.

A worker takes a URL, a group, a keyspace, one of the `MODES`, and a number of messages. It reads
that many from the topic `backlog` on a shard, and prints how many seconds that took.
"""

import os
import subprocess
import sys
import uuid

from contenders import WORKERS, Contender
from report import table

BACKLOG = 10_000
# Each mode's label, and how many messages it reads. The first is the baseline.
MODES = {
    "replay": ("a replay", BACKLOG),
    "each": ("`consume`", 500),
    "interval": ("`consume`, saving once a second", BACKLOG),
}
PYTHON = (sys.executable, str(WORKERS / "consume_topic.py"))
LANGUAGES = {
    "Python asyncio": (*PYTHON, "asyncio"),
    "Python blocking": (*PYTHON, "blocking"),
    "Node": ("node", str(WORKERS / "consume-topic.mjs")),
}


def topic_backlog(rounds: int) -> None:
    url = os.environ["COORDINATOR_TEST_POSTGRES_URL"] + "?trust_empty_store=true&spill=always"
    group = uuid.uuid4().hex
    subprocess.run([*PYTHON, "publish", url, group, str(BACKLOG)], check=True)
    for language, command in LANGUAGES.items():
        samples: dict[Contender, list[float]] = {}
        for _ in range(rounds):
            for mode, (label, count) in MODES.items():
                arguments = [url, group, uuid.uuid4().hex, mode, str(count)]
                seconds = float(subprocess.check_output([*command, *arguments]))
                samples.setdefault(Contender(label, command), []).append(count / seconds)
        table(f"A topic's backlog on Postgres, from {language}", "per second", samples)
