"""The Python worker for `topic_consumers.py`. Its first argument selects what it does."""

import asyncio
import queue
import sys
from itertools import islice
from time import monotonic

from coordinator_fleet import connect, sync


async def publish(url: str, group: str, count: str) -> None:
    async with connect(url, group=group) as node:
        for _ in range(int(count) // 100):
            await asyncio.gather(*(node.publish("backlog", "order") for _ in range(100)))


async def read_async(url: str, group: str, keyspace: str, mode: str, count: str) -> None:
    elapsed: asyncio.Queue[float] = asyncio.Queue()
    async with connect(url, group=group) as node:

        @node.shards(keyspace, count=1)
        async def read(shard):
            started, left = monotonic(), int(count)
            if mode == "replay":
                messages = shard.until_drain(node.subscribe("backlog", oldest=True))
            else:
                messages = shard.consume("backlog", save_every=1 if mode == "interval" else None)
            async for _ in messages:
                if not (left := left - 1):
                    break
            elapsed.put_nowait(monotonic() - started)
            await shard.wait_for_drain()

        print(await elapsed.get())


def read_blocking(url: str, group: str, keyspace: str, mode: str, count: str) -> None:
    elapsed: queue.Queue[float] = queue.Queue()
    with sync.Node(url, group=group) as node:

        @node.shards(keyspace, count=1)
        def read(shard):
            started = monotonic()
            if mode == "replay":
                messages = shard.until_drain(node.subscribe("backlog", oldest=True))
            else:
                messages = shard.consume("backlog", save_every=1 if mode == "interval" else None)
            for _ in islice(messages, int(count)):
                pass
            elapsed.put(monotonic() - started)
            shard.wait_for_drain()

        node.start()
        print(elapsed.get())


match sys.argv[1:]:
    case ["publish", *arguments]:
        asyncio.run(publish(*arguments))
    case ["asyncio", *arguments]:
        asyncio.run(read_async(*arguments))
    case ["blocking", *arguments]:
        read_blocking(*arguments)
