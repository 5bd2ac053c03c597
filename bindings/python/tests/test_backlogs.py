"""U33: a backlog is fetched in batches under a lease, but each message starts on its own."""

import asyncio
import inspect
import queue
import signal
import time
from contextlib import suppress

import pytest

from coordinator_fleet import Invalid, LeaseLost, Node, sync
from coordinator_fleet.testing import Sandbox
from support import DEADLINE

# More than two batches.
COUNT = 300
LOOPS = {
    "until_drain": lambda node, shard: shard.until_drain(node.subscribe("orders", oldest=True)),
    "consume": lambda _, shard: shard.consume("orders", save_every=3600),
}
each_loop = pytest.mark.parametrize("loop", LOOPS)


class App:
    """Runs a handler on the backlog. It can return one call to the node, which asyncio awaits."""

    def __init__(self, node):
        self.node = node
        self.seen = []
        self._endings = queue.Queue()

    async def read(self, loop, handle):
        """Return how the first loop ended. Its shard isn't worked on again."""
        runs = iter([True])

        def blocking(shard):
            if next(runs, False):
                try:
                    for message in LOOPS[loop](self.node, shard):
                        self._call(handle, shard, message)
                except Exception as error:
                    self._endings.put(error)
                else:
                    self._endings.put("drained")
            with suppress(LeaseLost):
                shard.wait_for_drain()

        async def asynchronous(shard):
            if next(runs, False):
                try:
                    async for message in LOOPS[loop](self.node, shard):
                        await resolve(self._call(handle, shard, message))
                except Exception as error:
                    self._endings.put(error)
                else:
                    self._endings.put("drained")
            with suppress(LeaseLost):
                await shard.wait_for_drain()

        work = blocking if isinstance(self.node, sync.Node) else asynchronous
        self.node.shards("shipping", count=1)(work)
        return await asyncio.to_thread(self._endings.get, timeout=DEADLINE)

    def _call(self, handle, shard, message):
        self.seen.append(int(message.text))
        return handle(shard, self.seen[-1])


async def resolve(value):
    return await value if inspect.isawaitable(value) else value


def numbers(last):
    return list(range(last + 1))


def on_shard(url, work):
    results = queue.Queue()
    with sync.Node(url, group="test") as node:

        @node.shards("shipping", count=1)
        def run(shard):
            try:
                results.put(work(shard))
            except BaseException as error:
                results.put(error)
            shard.wait_for_drain()

        return results.get(timeout=DEADLINE)


def first(shard):
    return int(next(iter(shard.consume("orders"))).text)


@pytest.fixture
def sandbox():
    with Sandbox() as sandbox:
        yield sandbox


@pytest.fixture
def url(sandbox):
    url = f"{sandbox.url}?durable=true"
    with sync.Node(url, group="test") as publisher:
        for number in range(COUNT):
            publisher.publish("orders", str(number))
    return url


@pytest.fixture(params=["asyncio", "blocking"])
async def app(request, url):
    node = (Node if request.param == "asyncio" else sync.Node)(url, group="test")
    await resolve(node.start())
    yield App(node)
    await resolve(node.close())


async def resumes_at(app, url):
    await resolve(app.node.close())
    return await asyncio.to_thread(on_shard, url, first)


@each_loop
@pytest.mark.parametrize("last", [2, 127, COUNT - 1])
async def test_a_drain_finishes_only_the_current_message(app, url, loop, last):
    def handle(_, number):
        # In the service's own work, this returns before the node's thread has seen the request.
        return app.node.stop_service("shipping") if number == last else None

    await resolve(app.node.publish("orders", str(COUNT)))
    assert await app.read(loop, handle) == "drained"
    assert app.seen == numbers(last)
    if loop == "consume":
        assert await resumes_at(app, url) == last + 1


@each_loop
async def test_a_shutdown_finishes_only_the_current_message(app, loop):
    def handle(_, number):
        if number == 2:
            app.node.drain()

    assert await app.read(loop, handle) == "drained"
    assert app.seen == numbers(2)


@each_loop
async def test_a_loss_starts_no_other_message(app, sandbox, loop):
    ending = await app.read(loop, lambda _, n: sandbox.lose_lease("shipping") if n == 2 else None)
    assert isinstance(ending, LeaseLost)
    assert app.seen == numbers(2)


@pytest.mark.parametrize("failing", [1, 127, 128, 200])
async def test_a_failure_saves_neither_its_message_nor_the_unread_ones(app, url, failing):
    ending = await app.read("consume", lambda _, number: 1 / (number - failing))
    assert isinstance(ending, ZeroDivisionError)
    assert app.seen == numbers(failing)
    assert await resumes_at(app, url) == failing


def test_a_save_in_the_middle_of_a_batch_has_the_last_handled_message(url):
    def work(shard):
        cursors, saved = [], {}
        for number, message in enumerate(shard.consume("orders", save_every=3600)):
            cursors.append(message.cursor)
            if number in (3, 128, 200):
                # A load saves the deferred position first, as the timer would.
                saved[number] = cursors.index(shard.load())
            if number == 200:
                break
        return saved

    assert on_shard(url, work) == {3: 2, 128: 127, 200: 199}


@pytest.mark.parametrize(("save_every", "is_batched"), [(3600, True), (None, False)])
def test_a_consumer_only_fetches_ahead_with_save_every(url, save_every, is_batched):
    def work(shard):
        orders = iter(shard.consume("orders", save_every=save_every))
        return any(next(orders) and orders._items for _ in range(10))

    assert on_shard(url, work) is is_batched


def test_a_consumer_fails_instead_of_skipping_what_an_interrupted_read_has_dropped(url):
    def work(shard):
        orders = iter(shard.consume("orders", save_every=3600))
        while (current := next(orders)) and not orders._items:
            pass
        orders._items.popleft()
        with pytest.raises(Invalid, match="start a new loop"):
            next(orders)
        return first(shard) - int(current.text)

    assert on_shard(url, work) == 0


@pytest.mark.parametrize("is_tied", [False, True])
@pytest.mark.parametrize("step", ["request", "conversion"])
def test_a_subscription_loses_no_batch_to_an_interrupted_read(url, monkeypatch, is_tied, step):
    with sync.Node(url, group="test") as node, node.lock("orders") as held:
        orders = node.subscribe("orders", oldest=True)
        if is_tied:
            held.until_drain(orders)
        owner, name = (orders._session, "start") if step == "request" else (orders, "_convert")
        original = getattr(owner, name)

        def interrupted(*args):
            monkeypatch.undo()
            original(*args)
            raise KeyboardInterrupt

        monkeypatch.setattr(owner, name, interrupted)
        with pytest.raises(KeyboardInterrupt):
            orders.get()
        assert [int(orders.get(DEADLINE).text) for _ in range(COUNT)] == numbers(COUNT - 1)


def test_a_buffered_message_never_times_out(url):
    with sync.Node(url, group="test") as node, node.lock("orders") as held:
        orders = held.until_drain(node.subscribe("orders", oldest=True))
        while orders.get() and not orders._items:
            pass
        # Stopping a service ends every time slice, so the next read asks the node's thread.
        node.election("other")(lambda term: term.wait_for_drain())
        node.stop_service("other")
        buffered = orders._items[0]
        assert orders.get(0) is buffered


def test_unread_messages_stay_for_the_next_blocking_loop(url):
    seen = []
    with sync.Node(url, group="test") as node, node.lock("orders") as held:
        orders = held.until_drain(node.subscribe("orders", oldest=True))
        for last in 2, 200, COUNT - 1:
            for message in orders:
                seen.append(int(message.text))
                if seen[-1] == last:
                    break
            assert orders._items or last != 2
    assert seen == numbers(COUNT - 1)


async def test_unread_messages_stay_for_the_next_asyncio_loop(url):
    seen = []
    async with Node(url, group="test") as node, node.lock("orders") as held:
        orders = held.until_drain(node.subscribe("orders", oldest=True))
        for last in 2, 200, COUNT - 1:
            async for message in orders:
                seen.append(int(message.text))
                if seen[-1] == last:
                    break
            assert orders._items or last != 2
    assert seen == numbers(COUNT - 1)


@each_loop
@pytest.mark.parametrize("app", ["asyncio"], indirect=True)
async def test_a_handler_that_never_awaits_does_not_delay_sigterm(app, loop):
    def handle(_, number):
        if number == 0:
            signal.raise_signal(signal.SIGTERM)
        time.sleep(0.01)

    event_loop = asyncio.get_running_loop()
    stopping = []

    def stop():
        stopping.append((len(app.seen), asyncio.create_task(app.node.stop_service("shipping"))))

    event_loop.add_signal_handler(signal.SIGTERM, stop)
    try:
        assert await app.read(loop, handle) == "drained"
    finally:
        event_loop.remove_signal_handler(signal.SIGTERM)
    [(started, task)] = stopping
    await task
    # The signal and the next message can be ready in the same iteration of the event loop.
    assert started <= 2
