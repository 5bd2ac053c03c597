"""Calls that 0.1.4 added. Most of them depend on type inference."""

import asyncio
from collections.abc import Callable, Iterator
from datetime import timedelta, timezone
from uuid import UUID

from typing_extensions import assert_type

from coordinator_fleet import Invalid, Lease, Node, Run, connect, sync
from coordinator_fleet.testing import Sandbox


async def locks(node: Node) -> None:
    lock = node.lock("a")
    assert_type(await lock.acquire(), Lease)
    await lock.release()
    async with node.try_lock("a") as held:
        assert held
    async with await lock.acquire() as lease:
        assert_type(lease, Lease)

    # `acquire` returns a coroutine, and not just an awaitable.
    taken = await asyncio.create_task(node.lock("b").acquire())
    assert_type(taken, Lease)
    await taken.release()


async def schedule_sets(node: Node) -> None:
    started: asyncio.Queue[str] = asyncio.Queue()
    tenant = UUID(int=1)

    async def tenants() -> list[tuple[str, str, str | None]]:
        return [("acme", "@every 1s", "Europe/Berlin"), ("initech", "@every 1s", None)]

    def generated() -> Iterator[tuple[UUID, str]]:
        yield tenant, "@every 1s"

    @node.schedules(
        "reports",
        tenants,
        refresh_every=timedelta(seconds=1),
        time_zone=timezone.utc,
        timeout=60,
        skip_after=3600,
        jitter=0.01,
        retries=1,
        retry_delay=1,
        retry_interrupted=True,
        retry_unknown=True,
        description="A report",
        keep_runs=5,
        finish_timeout=10,
        replace=True,
    )
    async def report(run: Run, prefix: str = "") -> int:
        assert_type(run.name, str)
        started.put_nowait(prefix + run.name)
        return 0

    # The decorator returns the function with its own type.
    _same: Callable[[Run, str], object] = report
    node.schedules("mapping", lambda: {7: "@every 1s"})(report)
    node.schedules("generator", generated)(report)

    expected = {"acme", "initech", "7", str(tenant)}
    while expected:
        expected.discard(await started.get())
    assert (await node.schedule_report("reports/acme")).runs


async def removal(node: Node) -> None:
    try:
        await node.remove_schedule("no-such-schedule")
        raise AssertionError("the schedule was removed")
    except Invalid:
        pass


async def asyncio_api() -> None:
    async with connect("memory:", group="forms", replace=True) as node:
        await locks(node)
        await schedule_sets(node)
        await removal(node)


def sandbox() -> None:
    node = sync.Node("postgres://localhost/unused", group="forms")

    @node.schedules("reports", lambda: [["acme", "@yearly"]])
    def report(run: sync.Run) -> str:
        return run.name

    def idle(lease: sync.Lease) -> None:
        lease.wait_for_drain()

    with Sandbox() as box:
        assert box.run_schedule("reports/acme") == "acme"
        lock = node.lock("a")
        assert_type(lock.acquire(), sync.Lease)
        lock.release()
        with lock.acquire() as lease:
            assert_type(lease, sync.Lease)

        # The second round replaces the services of the first.
        for version in range(2):
            node.election("e", replace=True)(idle)
            assert_type(node.leadership("l", replace=True).term, sync.Lease | None)
            node.shards("k", count=1, replace=True)(idle)
            node.dense_shards("d", replace=True)(idle)
            node.items("i", ["a"], replace=True)(idle)
            node.schedule("@yearly", name="s", replace=True)(lambda run: (run.name, version))
        assert box.run_schedule("s") == ("s", 1)


asyncio.run(asyncio.wait_for(asyncio_api(), 60))
sandbox()
