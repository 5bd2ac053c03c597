"""Calls that type-check and run with 0.1.2. Most of them depend on type inference."""

import asyncio
import contextlib
import functools
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from datetime import datetime
from types import MappingProxyType

from typing_extensions import assert_type

import coordinator_fleet
from coordinator_fleet import (
    BadCheckpoint,
    Closed,
    Failure,
    Gap,
    Invalid,
    Item,
    Leader,
    Lease,
    LeaseLost,
    Lock,
    Member,
    Message,
    Node,
    Permit,
    Run,
    Shard,
    Timeout,
    connect,
    sync,
)


def count(locks: Sequence[Lock[Lease]]) -> int:
    return len(locks)


async def locks(node: Node) -> None:
    async with node.lock("a", timeout=60, ttl=29.5, stall_limit=120) as held:
        assert_type(held, Lease)
        async with node.try_lock("a", ttl=30, stall_limit=120) as taken:
            assert_type(taken, Lease | None)
            assert taken is None
        try:
            async with node.lock(name="a", timeout=0):
                raise AssertionError("the lock is not exclusive")
        except Timeout as error:
            assert isinstance(error, TimeoutError)
    try:
        held.check()
        raise AssertionError("the lease is still valid")
    except LeaseLost as lost:
        assert lost.cause == "released"

    async with contextlib.AsyncExitStack() as stack:
        permit = await stack.enter_async_context(node.semaphore("b", limit=1))
        assert_type(permit, Permit)
        assert permit.slot == 0
        for lock in [node.read_lock("c"), node.read_lock("c")]:
            assert_type(await stack.enter_async_context(lock), Lease)

    semaphores = [node.semaphore("b", 1)]
    assert count(semaphores) == 1

    @node.lock("a")
    async def scale(number: int, *, by: float = 2) -> float:
        return number * by

    result = await asyncio.create_task(scale(2, by=1.5))
    assert_type(result, float)
    assert result == 3


async def streams(node: Node) -> None:
    async with node.subscribe("t", others_only=False, capacity=8, channel=False) as messages:
        await asyncio.gather(node.publish("t", '{"n": 1}'), node.publish("t", payload=b"2"))
        incoming = await anext(messages)
        assert_type(incoming, Message | Gap)
        match incoming:
            case Message(payload, origin):
                assert (payload, origin, incoming.json()["n"]) == (b'{"n": 1}', node.id, 1)
            case Gap(cause=cause):
                raise AssertionError(cause)

    async with contextlib.aclosing(member_ids(node)) as ids:
        assert await anext(ids) == [node.id]


async def member_ids(node: Node) -> AsyncGenerator[list[str], None]:
    stream: AsyncIterator[list[Member]] = await node.watch_members()
    async for members in stream:
        if members:
            yield [member.id for member in members]


async def services(node: Node) -> None:
    started: asyncio.Queue[object] = asyncio.Queue()

    @node.election("e", ttl=30, priority=1, drain_timeout=10, stall_limit=120)
    async def lead(term: Lease) -> None:
        await term.wait_for_drain()

    @node.schedule(
        "@every 1s",
        name="s",
        time_zone="Europe/Berlin",
        timeout=60,
        skip_after=60,
        jitter=0.01,
        retries=1,
        retry_delay=1,
        retry_interrupted=True,
        spread=False,
    )
    async def report(run: Run) -> int:
        assert_type(run.due, datetime)
        started.put_nowait((run.attempt, run.manual, run.due.tzinfo is not None))
        return 0

    # Work can take a base class of its lease, and can be any async callable.
    async def work(label: str, lease: Lease) -> None:
        started.put_nowait(label)
        await lease.wait_for_drain()

    node.shards("k", count=1, grace_period=1, drain_timeout=10, stall_limit=120)(
        functools.partial(work, "shard")
    )

    async def tenants() -> set[str]:
        return {"listed"}

    async def serve(item: Item | Shard) -> None:
        await item.save({"offset": await item.load(default=0) + 1})
        await work(f"{item.name if isinstance(item, Item) else ''} {await item.load()}", item)

    node.items("i", tenants, refresh_every=5, grace_period=1)(serve)
    node.items("j", lambda: ["returned"], drain_timeout=10, stall_limit=120)(serve)
    node.items("l", (name for name in ["generated"]))(serve)

    expected: set[object] = {(1, False, True), "shard"}
    expected |= {f"{name} {{'offset': 1}}" for name in ["listed", "returned", "generated"]}
    while expected:
        expected.discard(await started.get())

    async for leader in node.watch_leader("e"):
        assert_type(leader, Leader | None)
        if leader:
            member, token = leader
            assert (member, token) == (node.id, leader.token)
            break


async def asyncio_api() -> None:
    async def login() -> tuple[str, str]:
        return "user", "password"

    connect("postgres://localhost/unused", group="forms", credentials=login)
    node = await connect(
        "memory:",
        group="forms",
        member="one",
        metadata=MappingProxyType({"role": "test"}),
        zone="a",
        weight=2,
        ttl=30,
        drain_timeout=10,
        stall_limit=120,
        wait_for_store=60,
        keep_history=True,
        drain_on_request=True,
    )
    assert_type(node, Node)
    async with node as same:
        assert_type(same, Node)
        await locks(node)
        await streams(node)
        await services(node)
        [me] = node.members()
        assert (me.id, me.zone, me.weight, me.metadata["role"]) == ("one", "a", 2, "test")
        assert node.health().membership == "member"
    assert node.health()._asdict()["membership"] == "left"


def blocking_api() -> None:
    sync.Node("postgres://localhost/unused", group="forms", credentials=lambda: "password")
    with contextlib.closing(sync.Node("memory:", group="forms")) as node:

        @node.lock("a")
        def double(number: int) -> int:
            return 2 * number

        assert_type(double(1), int)
        assert list(map(double, [1, 2])) == [2, 4]

        with contextlib.ExitStack() as stack:
            assert_type(stack.enter_context(node.semaphore("b", 2)), sync.Permit)
            if held := stack.enter_context(node.try_lock("a")):
                assert_type(held, sync.Lease)
                assert not held.wait_for_drain(0.01)

        # The type of the lambda's parameter comes from the decorator.
        node.shards("k", count=1)(lambda shard: assert_type(shard, sync.Shard).wait_for_drain())
        node.election("e")(lambda term: term.wait_for_drain())

        messages: Iterator[Message | Gap] = node.start().subscribe("t")
        node.publish("t", "text")
        assert next(it.text for it in messages if isinstance(it, Message)) == "text"


def values() -> None:
    name, error = Failure(name="a", error="b")
    assert (name, error) == ("a", "b")
    assert Gap("overflow", None, 1)._replace(missing=2).missing == 2
    assert BadCheckpoint("message", text="x").text == "x"
    assert LeaseLost("message", cause="expired").cause == "expired"
    assert_type(coordinator_fleet.__version__, str)
    try:
        Node("memory:", group="forms").members()
        raise AssertionError("the node has started")
    except Closed:
        pass
    try:
        Node("memory:", group="forms").schedule("never", name="s")
        raise AssertionError("the schedule is valid")
    except Invalid as invalid:
        assert isinstance(invalid, ValueError)


asyncio.run(asyncio.wait_for(asyncio_api(), 60))
blocking_api()
values()
