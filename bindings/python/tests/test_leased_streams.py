"""Subscriptions and watches that last only as long as a lease."""

import asyncio
import queue
import signal

import pytest

from coordinator_fleet import Closed, Invalid, LeaseLost, Timeout, connect, sync
from coordinator_fleet.testing import Sandbox
from support import DEADLINE, on, soon

STREAMS = {
    "topic": lambda node: node.subscribe("orders"),
    "members": lambda node: node.watch_members(),
    "leader": lambda node: node.watch_leader("other", initial=True),
}
each_stream = pytest.mark.parametrize("open_stream", STREAMS.values(), ids=STREAMS)


@each_stream
def test_a_drain_ends_a_blocking_stream(blocking, open_stream):
    events = queue.Queue()

    @blocking.election("orders")
    def lead(term):
        with term.until_drain(open_stream(blocking)) as stream:
            blocking.publish("orders", "first")
            for _ in stream:
                events.put("item")
        events.put(term.draining)

    assert events.get(timeout=DEADLINE) == "item"
    blocking.stop_service("orders")
    assert events.get(timeout=DEADLINE) is True


@each_stream
async def test_a_drain_ends_an_asyncio_stream(node, open_stream):
    events = asyncio.Queue()

    @node.election("orders")
    async def lead(term):
        async with term.until_drain(open_stream(node)) as stream:
            await node.publish("orders", "first")
            async for _ in stream:
                events.put_nowait("item")
        events.put_nowait(term.draining)

    assert await soon(events.get()) == "item"
    await node.stop_service("orders")
    assert await soon(events.get()) is True


def test_a_drain_skips_the_backlog_and_leaves_other_subscriptions_open(blocking):
    plain = blocking.subscribe("orders")
    with blocking.lock("orders") as held:
        orders = held.until_drain(blocking.subscribe("orders"))
        for text in "123":
            blocking.publish("orders", text)
        assert [plain.get(DEADLINE).text for _ in "12"] == ["1", "2"]
        assert orders.get(DEADLINE).text == "1"
        blocking.drain()
        held.wait_for_drain()
        with pytest.raises(Closed):
            orders.get(DEADLINE)
        assert plain.get(DEADLINE).text == "3"


def test_a_drain_skips_the_items_that_were_fetched_before_the_stream_was_tied(blocking):
    orders = blocking.subscribe("orders")
    witness = blocking.subscribe("orders")
    for text in "123":
        blocking.publish("orders", text)
    assert [witness.get(DEADLINE).text for _ in "123"] == ["1", "2", "3"]
    assert orders.get(DEADLINE).text == "1"
    with blocking.lock("orders") as held:
        held.until_drain(orders)
        blocking.drain()
        held.wait_for_drain()
        assert list(orders) == []


def test_a_message_that_was_fetched_before_a_loss_is_not_returned():
    with Sandbox() as sandbox:
        node = sync.Node(sandbox.url, group="test")
        held = node.lock("orders").acquire()
        orders = held.until_drain(node.subscribe("orders"))
        with pytest.raises(Timeout):
            orders.get(0)
        node.publish("orders", "late")
        node._session.wait(orders._reading, DEADLINE)
        sandbox.lose_lease("orders")
        with pytest.raises(LeaseLost):
            orders.get(DEADLINE)
        with pytest.raises(LeaseLost):
            held.release()


async def test_asyncio_does_not_return_a_message_that_was_fetched_before_a_loss():
    with Sandbox() as sandbox:
        node = await connect(sandbox.url, group="test")
        held = await node.lock("orders").acquire()
        orders = await held.until_drain(node.subscribe("orders"))
        await node.publish("orders", "late")
        await soon(node._session.wait(orders._fill()))
        sandbox.lose_lease("orders")
        with pytest.raises(LeaseLost):
            await anext(orders)
        with pytest.raises(LeaseLost):
            await held.release()


def test_waiting_for_an_item_counts_as_progress(blocking):
    with blocking.lock("orders", ttl=1, stall_limit=1) as held:
        with pytest.raises(Timeout):
            held.until_drain(blocking.subscribe("orders")).get(2.5)


def test_only_an_unused_stream_of_the_same_node_is_accepted(blocking, url):
    closed = blocking.subscribe("orders")
    closed.close()
    with blocking.lock("orders") as held, sync.Node(url, group="test") as other:
        for stream in closed, held.until_drain(blocking.watch_members()):
            with pytest.raises(Invalid, match="open a new one"):
                held.until_drain(stream)
        for stream in "orders", other.subscribe("orders"):
            with pytest.raises(Invalid, match="from this lease's node"):
                held.until_drain(stream)


@on("postgres")
@pytest.mark.parametrize("api", ["blocking", "asynchronous"])
def test_a_frozen_leader_drops_its_backlog_and_sigterm_ends_the_loop(
    program, postgres, unique, api
):
    old = program("leaders", api)
    old.expect("leading")
    new = program("leaders", api)
    postgres.execute(";".join(f"notify {unique}, '{text}'" for text in "abc"))
    old.expect("handling a")
    old.popen.send_signal(signal.SIGSTOP)
    new.expect("leading")
    old.popen.send_signal(signal.SIGCONT)
    old.resume()
    new.popen.terminate()
    assert new.wait() == 0
    old.expect("leading")
    assert [it for it in old.lines + new.lines if "handling" in it] == ["handling a"]
