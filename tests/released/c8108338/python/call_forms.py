"""Calls that 0.1.6 added. Most of them depend on type inference."""

import asyncio
from datetime import timedelta

from typing_extensions import assert_type

from coordinator_fleet import Batch, Gap, Invalid, Message, Node, Shard, connect, sync


async def several_topics(node: Node) -> None:
    messages = await node.subscribe(topic for topic in ("news", "weather"))
    await node.publish("weather", "rain")
    async for message in messages:
        assert message.topic == "weather"
        break


async def consume(shard: Shard) -> None:
    async for message in shard.consume("orders"):
        assert_type(message, Message | Gap)
        assert message.topic == "orders"
        break


async def batches(shard: Shard, connection: object) -> None:
    async for batch in shard.batches("events", key="account", column="seq", idle_timeout=5):
        assert_type(batch, Batch)
        async with batch.claim_in(connection) as ids:
            assert_type(ids, list[int])


def sync_consumers(shard: sync.Shard, connection: object) -> None:
    """This is only type-checked."""
    for message in shard.consume("orders"):
        assert_type(message, Message | Gap)
    timeout = timedelta(seconds=5)
    for batch in shard.batches("events", expression="account", limit=10, idle_timeout=timeout):
        assert_type(batch, sync.Batch)
        with batch.claim_in(connection) as ids:
            assert_type(ids, list[int])


async def asyncio_api() -> None:
    async with connect("memory:?durable=true", group="forms") as node:
        await several_topics(node)
        await node.publish("orders", "first")
        done = asyncio.Event()

        @node.shards("shipping", count=1, reshard_interval=timedelta(seconds=2))
        async def ship(shard: Shard) -> None:
            await consume(shard)
            try:
                await batches(shard, None)
                raise AssertionError("the memory store has no tables")
            except Invalid:
                done.set()
            await shard.wait_for_drain()

        await done.wait()


asyncio.run(asyncio.wait_for(asyncio_api(), 60))
