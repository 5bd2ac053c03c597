"""The helpers for users' tests."""

import asyncio
import re
from datetime import datetime, timezone

import pytest

from coordinator_fleet import Gap, Invalid, LeaseLost, connect, sync
from coordinator_fleet.testing import Sandbox
from support import ROOT, block_until

# Outside a sandbox, this URL is an error.
node = sync.Node("production:", group="billing")
async_node = connect("production:", group="billing")


@node.schedule("0 3 * * *", name="nightly")
def nightly(run):
    with node.lock("nightly", timeout=0):
        run.fence(object())
    return 1 / run.due.hour


@async_node.schedule("0 3 * * *", name="async")
async def async_nightly(run):
    await run.fence(object())
    return run.service


def test_a_schedule_runs_now_and_raises_its_errors(coordinator):
    at = datetime(2030, 1, 1, 2, tzinfo=timezone.utc)
    assert coordinator.run_schedule("nightly", due=at) == 0.5
    with pytest.raises(ZeroDivisionError):
        coordinator.run_schedule("nightly", due=at.replace(hour=0))
    with pytest.raises(Invalid, match="import the module"):
        coordinator.run_schedule("unknown")


async def test_an_async_schedule_runs_now(coordinator):
    assert await coordinator.run_schedule("async") == "schedule/async"


def test_a_lost_lock_fails_its_next_check(coordinator):
    with pytest.raises(LeaseLost, match="superseded"), node.lock("export") as held:
        coordinator.lose_lease("export")
        held.check()
        pytest.fail("the lease is still valid")
    with pytest.raises(Invalid, match="no node holds"):
        coordinator.lose_lease("export")


async def test_a_lost_lock_cancels_its_task_at_the_next_await(coordinator):
    with pytest.raises(LeaseLost):
        async with async_node.lock("export"):
            coordinator.lose_lease("export")
            await asyncio.sleep(0)
            pytest.fail("the task is still running")


def test_each_sandbox_has_its_own_store():
    for _ in range(2):
        with Sandbox():
            assert node.try_lock("never released").acquire()
    with pytest.raises(Invalid, match="unsupported store"):
        node.members()


def test_running_services_pause_during_a_sandbox(blocking):
    leader = blocking.leadership("leader")
    block_until(lambda: leader)
    with Sandbox():
        assert not leader
        blocking.start()
        block_until(lambda: leader)
    block_until(lambda: leader)


def run_the_manuals_consumer(url, count):
    """Run the consumer on a new node until it has handled `count` things, and describe them."""
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "../../docs/bus.md").read_text(), re.S)
    [program] = [block for block in blocks if "shard.consume" in block]
    source = program[program.index("@node.shards") : program.index("node.publish")]
    seen = []
    consumer = sync.Node(url, group="shop")
    exec(source, {"node": consumer, "Gap": Gap, "print": lambda _, it: seen.append(it)})
    with consumer:
        block_until(lambda: len(seen) >= count)
    return [f"gap: {it.cause}" if isinstance(it, Gap) else it for it in seen]


@pytest.mark.parametrize(
    "url",
    [
        "postgres:///app?spill=always",
        "dbname=app spill=always",
        "redis://?retention=1h&durable=true",
    ],
)
def test_a_durable_consumer_resumes_from_its_cursor_and_sees_a_gap(coordinator, url):
    def publish(text):
        with sync.Node(url, group="shop") as publisher:
            publisher.publish("orders", text)

    publish("a")
    assert run_the_manuals_consumer(url, 1) == ["a"]
    publish("b")
    assert run_the_manuals_consumer(url, 1) == ["b"]
    publish("c")
    coordinator.expire_messages()
    publish("d")
    assert run_the_manuals_consumer(url, 2) == ["gap: retention", "d"]


async def test_an_async_consumer_sees_a_gap(coordinator):
    async with connect("production:?spill=always", group="shop") as durable:
        await durable.publish("orders", "a")
        async with durable.subscribe("orders", oldest=True) as orders:
            first = await anext(orders)
        await durable.publish("orders", "b")
        coordinator.expire_messages()
        async with durable.subscribe("orders", after=first.cursor) as orders:
            assert isinstance(await anext(orders), Gap)


async def test_a_missing_cursor_starts_at_the_oldest_message(coordinator):
    async with connect("production:?spill=always", group="shop") as durable:
        await durable.publish("orders", "stored")
        async with durable.subscribe("orders", after=None) as orders:
            await durable.publish("orders", "new")
            assert (await anext(orders)).text == "stored"


@pytest.mark.parametrize(
    ("url", "topic", "options", "first"),
    [
        ("production:?spill=always", "orders", {"after": None}, "stored"),
        ("production:?spill=always", "orders", {"after": None, "oldest": True}, "stored"),
        ("production:?spill=always", "orders", {"after": None, "oldest": False}, "new"),
        ("production:?spill=always", "orders", {}, "new"),
        ("production:?spill=always", ["orders", "users"], {"after": None}, "new"),
        ("production:?spill=always", "orders", {"after": None, "channel": True}, "new"),
        ("production:", "orders", {"after": None}, "new"),
    ],
)
def test_a_missing_cursor_only_replays_one_durable_topic(coordinator, url, topic, options, first):
    channel = options.get("channel", False)
    with sync.Node(url, group="shop") as shop:
        shop.publish("orders", "stored", channel=channel)
        with shop.subscribe(topic, **options) as orders:
            shop.publish("orders", "new", channel=channel)
            assert next(orders).text == first


def test_a_node_is_only_durable_if_its_own_url_says_so(coordinator):
    with pytest.raises(Invalid, match=r"make the memory store durable: .* to the node's URL$"):
        node.subscribe("orders", oldest=True)
