"""Plain subscriptions and watches, read by blocking work that has lost its lease."""

import contextvars
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from coordinator_fleet import LeaseLost, Timeout, sync
from coordinator_fleet.testing import Sandbox
from support import DEADLINE

SERVICES = {
    "election": lambda node: node.election("work"),
    "schedule": lambda node: node.schedule("@every 1s", name="work"),
    "shard": lambda node: node.shards("work", count=1),
    "item": lambda node: node.items("work", ["only"]),
}
BLOCKS = {
    "lock": lambda node: node.lock("work"),
    "try_lock": lambda node: node.try_lock("work"),
    "semaphore": lambda node: node.semaphore("work", 2),
    "handle": lambda node: node.lock("work").acquire(),
}


@pytest.fixture
def sandbox():
    with Sandbox() as sandbox:
        yield sandbox


@pytest.fixture
def app(sandbox):
    return sync.Node(sandbox.url, group="test").start()


def backlog(node, texts):
    """Return a subscription that has all of these messages waiting."""
    orders, witness = node.subscribe("orders"), node.subscribe("orders")
    for text in texts:
        node.publish("orders", text)
    assert [witness.get(DEADLINE).text for _ in texts] == list(texts)
    return orders


@pytest.mark.parametrize("declare", SERVICES.values(), ids=SERVICES)
def test_a_callback_gets_no_message_after_a_loss_and_the_subscription_keeps_it(
    sandbox, app, declare
):
    orders, events, first = backlog(app, "12"), queue.Queue(), threading.Lock()

    @declare(app)
    def work(_):
        if not first.acquire(blocking=False):
            return
        events.put(orders.get(DEADLINE).text)
        sandbox.lose_lease("work")
        try:
            events.put(orders.get(0).text)
        except LeaseLost:
            events.put("lost")

    assert [events.get(timeout=DEADLINE) for _ in "12"] == ["1", "lost"]
    assert orders.get(DEADLINE).text == "2"


@pytest.mark.parametrize("hold", BLOCKS.values(), ids=BLOCKS)
def test_a_block_gets_no_message_after_a_loss_until_it_ends(sandbox, app, hold):
    orders, handled = backlog(app, "12"), []
    with pytest.raises(LeaseLost), hold(app) as _:
        handled.append(orders.get(DEADLINE).text)
        sandbox.lose_lease("work")
        handled.append(orders.get(0).text)
    assert handled == ["1"]
    assert orders.get(DEADLINE).text == "2"


def test_a_loss_ends_an_idle_loop_after_a_second_and_the_member_leads_again(sandbox, app):
    events, first_term = queue.Queue(), threading.Lock()

    @app.election("work")
    def lead(term):
        with app.watch_members() as members:
            for _ in members:
                events.put(term.token)
                if not first_term.acquire(blocking=False):
                    return

    first = events.get(timeout=DEADLINE)
    started = time.monotonic()
    sandbox.lose_lease("work")
    assert events.get(timeout=DEADLINE) > first
    assert time.monotonic() - started >= 1


def test_an_outer_loss_stops_a_stream_of_an_inner_lock_or_another_node(sandbox, app):
    other = sync.Node(sandbox.url, group="test")
    orders, handled = backlog(other, "1"), []
    with pytest.raises(LeaseLost), app.lock("work"), other.lock("inner") as inner:
        inner.until_drain(orders)
        sandbox.lose_lease("work")
        handled.append(orders.get(DEADLINE))
    assert handled == []


def test_other_threads_keep_reading(sandbox, app):
    with pytest.raises(LeaseLost), app.lock("work"), ThreadPoolExecutor() as pool:
        orders = backlog(app, "1")
        sandbox.lose_lease("work")
        reading = pool.submit(contextvars.copy_context().run, orders.get, DEADLINE)
    assert reading.result().text == "1"


def test_a_pool_thread_that_entered_a_block_for_another_request_keeps_reading(sandbox, app):
    orders, stack = backlog(app, "1"), ExitStack()
    contextvars.copy_context().run(stack.enter_context, app.lock("work"))
    sandbox.lose_lease("work")
    assert orders.get(DEADLINE).text == "1"
    with pytest.raises(LeaseLost):
        stack.close()


def test_a_read_under_a_valid_lease_still_times_out_or_ends(app):
    with app.lock("work"):
        orders = app.subscribe("orders")
        with pytest.raises(Timeout):
            orders.get(0.01)
        orders.close()
        assert list(orders) == []
