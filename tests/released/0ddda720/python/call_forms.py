"""Calls that 0.1.3 added. Most of them depend on type inference."""

import asyncio
from datetime import datetime, timedelta, timezone

from typing_extensions import assert_type

from coordinator_fleet import (
    DenseShard,
    Leadership,
    Lease,
    LeaseLost,
    MultiLease,
    Node,
    Owner,
    Permit,
    Run,
    RunRecord,
    ScheduleReport,
    Shard,
    connect,
    sync,
)
from coordinator_fleet.testing import Sandbox


async def locks(node: Node) -> None:
    async with node.locks((name for name in "ab"), timeout=timedelta(minutes=1)) as both:
        assert_type(both, MultiLease)
        assert_type(both.token_of("b"), int)
        assert_type(await both.to_thread(len, "abc"), int)

    permit = await node.semaphore("c", 2, allow_other_limits=True).acquire()
    assert_type(permit, Permit)
    await permit.release()
    taken = await node.try_lock("a", survive_restarts=False).acquire()
    assert_type(taken, Lease | None)
    assert taken
    await taken.release()


async def services(node: Node) -> None:
    started: asyncio.Queue[object] = asyncio.Queue()

    @node.dense_shards("d", grace_period=1, drain_timeout=10, stall_limit=120)
    async def partition(shard: DenseShard) -> None:
        started.put_nowait((shard.index, shard.count, shard.owns("key")))
        await shard.wait_for_drain()

    @node.shards("k", count=1)
    async def work(shard: Shard) -> None:
        assert_type(shard.service, str | None)
        started.put_nowait("k")
        await shard.wait_for_drain()

    @node.schedule(
        "@every 1s",
        name="s",
        time_zone=timezone.utc,
        retry_unknown=True,
        description="A report",
        keep_runs=5,
        finish_timeout=10,
    )
    async def report(run: Run, label: str = "run") -> int:
        started.put_nowait(label)
        return 0

    leadership = node.leadership("e", ttl=30, priority=1)
    assert_type(leadership, Leadership[Lease])
    assert_type(leadership.term, Lease | None)
    async for leader in node.watch_leader("e", initial=True):
        if leader:
            break
    owner = await node.leader_of("e")
    assert_type(owner, Owner | None)
    assert owner and owner.id == node.id

    expected: set[object] = {(0, 1, True), "k", "run"}
    while expected:
        expected.discard(await started.get())
    assert_type(await node.owner_of("k", "key"), Owner | None)

    await node.pause_schedule("s")
    due = await node.run_schedule("s")
    assert_type(due, datetime)
    status = await node.schedule_report("s")
    assert_type(status, ScheduleReport)
    assert_type(status.runs, list[RunRecord])
    assert status.paused and isinstance(status.runs[0].due, datetime)
    await node.resume_schedule("s")
    await node.stop_service("d")


async def asyncio_api() -> None:
    async with connect("memory:", group="forms", abandon_after=60, metrics=True) as node:
        await locks(node)
        await services(node)
        assert "coordinator_" in node.metrics()
        assert not node.health().stuck


def sandbox() -> None:
    node = sync.Node("postgres://localhost/unused", group="forms")

    @node.schedule("@yearly", name="s")
    def report(run: sync.Run, offset: int = 0) -> int:
        return run.due.year + offset

    with Sandbox() as box:
        assert box.run_schedule("s", due=datetime(2030, 6, 1, tzinfo=timezone.utc)) == 2030
        with node.locks(["a", "b"]) as both:
            assert_type(both, sync.MultiLease)
        held = node.lock("a").acquire()
        assert_type(held, sync.Lease)
        box.lose_lease("a")
        try:
            held.check()
            raise AssertionError("the lease is still valid")
        except LeaseLost:
            pass
        node.shards("k", count=1, concurrency=1)(lambda shard: shard.wait_for_drain())
        assert_type(node.leadership("e").term, sync.Lease | None)


asyncio.run(asyncio.wait_for(asyncio_api(), 60))
sandbox()
