"""How soon failed shards and items restart. A growing backoff would take minutes here."""

import asyncio
import threading

import pytest

from coordinator_fleet import Invalid, sync
from support import DEADLINE, soon

FAILURES = 30


def test_a_consumer_whose_retries_work_keeps_its_pace(memory_url):
    failed, handled, done = set(), [], threading.Event()
    with sync.Node(f"{memory_url}?durable=true", group="test") as node:
        for number in range(FAILURES):
            node.publish("orders", str(number))

        @node.shards("orders", count=1)
        def consume(shard):
            for message in shard.consume("orders"):
                if message.text not in failed:
                    failed.add(message.text)
                    raise RuntimeError("no disk")
                handled.append(int(message.text))
                if len(handled) == FAILURES:
                    done.set()

        assert done.wait(DEADLINE)
    assert handled == list(range(FAILURES))


async def test_a_shard_that_saves_between_its_failures_stays_on_its_member(node, peer):
    tokens = asyncio.Queue()

    async def work(shard):
        tokens.put_nowait(shard.token)
        await shard.save((await shard.load() or 0) + 1)
        await asyncio.sleep(1.1)  # The saves of a shorter attempt don't count.
        raise RuntimeError("no disk")

    for member in node, peer:
        member.shards("work", count=1)(work)
    # Without progress, the shard would move once it had been failing for 5 s.
    assert len({await soon(tokens.get()) for _ in range(8)}) == 1


@pytest.mark.parametrize(
    "declare",
    [
        lambda node, limit: node.shards("work", count=1, restart_at_most=limit),
        lambda node, limit: node.dense_shards("work", restart_at_most=limit),
        lambda node, limit: node.items("work", ["acme"], restart_at_most=limit),
    ],
    ids=["shards", "dense_shards", "items"],
)
async def test_restart_at_most_limits_the_backoff(node, declare):
    attempts, done = [], asyncio.Event()

    async def work(lease):
        attempts.append(lease)
        if len(attempts) <= FAILURES:
            raise RuntimeError("no disk")
        done.set()
        await lease.wait_for_drain()

    declare(node, 0.01)(work)
    await soon(done.wait())


async def test_restart_at_most_must_not_be_zero(node):
    @node.shards("work", restart_at_most=0)
    async def work(shard):
        await shard.wait_for_drain()

    with pytest.raises(Invalid, match="restart_at_most must be greater than zero"):
        await soon(node.serve())
