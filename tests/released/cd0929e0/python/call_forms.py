"""Calls that 0.1.5 added. Most of them depend on type inference."""

import asyncio
from datetime import timedelta, timezone

from typing_extensions import assert_type

from coordinator_fleet import Gap, Invalid, Message, Node, Run, connect, sync, validate_schedule
from coordinator_fleet.testing import Sandbox


async def leases(node: Node) -> None:
    async with node.lock("a") as lease:
        # The stream keeps its item type.
        messages = lease.until_drain(await node.subscribe("news"))
        await node.publish("news", "hello")
        async for message in messages:
            assert_type(message, Message | Gap)
            break

        try:
            assert_type(await lease.wait_for_rows("events", after=0, column="seq"), int | None)
            raise AssertionError("the memory store has no tables")
        except Invalid:
            pass


async def schedule_sets(node: Node) -> None:
    started: asyncio.Queue[str] = asyncio.Queue()

    def rows() -> list[tuple[str, str]]:
        return [("acme", "@every 1s")]

    @node.schedules("reports", rows, keep_removed=timedelta(days=1), concurrency=2)
    async def report(run: Run) -> None:
        started.put_nowait(run.name)

    node.schedules("seconds", rows, keep_removed=3600)(report)
    assert await started.get() == "acme"


async def asyncio_api() -> None:
    async with connect("memory:", group="forms") as node:
        await leases(node)
        await schedule_sets(node)


def validation() -> None:
    validate_schedule("@daily")
    validate_schedule("0 3 * * *", "Europe/Berlin")
    validate_schedule(cron="0 3 * * *", time_zone=timezone.utc)
    try:
        validate_schedule("61 * * * *", None)
        raise AssertionError("the expression was accepted")
    except Invalid:
        pass


def sandbox() -> None:
    node = sync.Node("postgres://localhost/unused?spill=always", group="forms")
    with Sandbox() as box, node.lock("a") as lease:
        node.publish("orders", "expired")
        box.expire_messages()
        node.publish("orders", "kept")
        for message in lease.until_drain(node.subscribe("orders", oldest=True)):
            assert_type(message, Message | Gap)
            assert isinstance(message, Message) and message.payload == b"kept"
            break


asyncio.run(asyncio.wait_for(asyncio_api(), 60))
validation()
sandbox()
