"""The blocking API."""

import logging
import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import islice
from queue import Queue

import pytest

from coordinator_fleet import Closed, CoordinatorError, Invalid, LeaseLost, Timeout
from coordinator_fleet.sync import Node
from support import DEADLINE, STORES, block_until, on


@on(*STORES)
def test_the_main_features_work_on_every_store(blocking):
    seen = set()
    blocking.schedule("@every 1s", name="job")(lambda run: seen.add("run"))
    blocking.election("leader")(lambda term: term.wait_for_drain())

    @blocking.shards("orders", count=1)
    @blocking.items("tenants", lambda: ["acme"])
    def work(lease):
        lease.save(lease.load(default=type(lease).__name__))
        for _ in lease.every(1):
            seen.add(lease.load())

    with blocking.lock("a"), blocking.semaphore("b", 2), blocking.write_lock("c"):
        with blocking.try_lock("a") as held, blocking.subscribe("topic") as messages:
            assert held is None
            blocking.publish("topic", "héllo")
            assert messages.get(DEADLINE).text == "héllo"
    assert next(filter(None, blocking.watch_leader("leader"))).id == blocking.id
    assert next(blocking.watch_members())[0].id == blocking.id
    block_until(lambda: seen == {"run", "Shard", "Item"})


def test_threads_share_one_lazy_connection_and_one_lock(url):
    node, running = Node(url, group="test"), []

    @node.lock("a")
    def work(number):
        running.append(number)
        node.publish("topic", "")
        assert running == [number]
        running.clear()
        return node.id

    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(work, range(200)))) == 1
    node.close()
    with pytest.raises(Closed):
        work(0)


def test_using_a_lock_does_not_start_the_services(url):
    node, elected = Node(url, group="test"), threading.Event()
    node.election("leader")(lambda term: elected.set())
    with node.lock("a") as held:
        assert not held.wait_for_drain(timeout=0.2)
    assert not elected.is_set()
    with node:
        assert elected.wait(DEADLINE)


def test_a_failed_connection_is_retried_on_the_next_use(tmp_path):
    (tmp_path / "fleet.db").mkdir()
    node = Node(f"sqlite:{tmp_path}/fleet.db", group="test")
    with pytest.raises(CoordinatorError):
        node.members()
    (tmp_path / "fleet.db").rmdir()
    assert node.id
    node.close()


def test_a_loss_wakes_the_holder_and_is_raised_at_the_end_of_the_block(blocking):
    with (
        pytest.raises(LeaseLost, match="stalled"),
        blocking.lock("a", stall_limit=0.1, ttl=2) as held,
    ):
        with pytest.raises(LeaseLost):
            held.wait_for_drain(DEADLINE)


def test_a_loss_does_not_hide_the_blocks_own_exception(blocking):
    with pytest.raises(KeyError), blocking.lock("a", stall_limit=0.1, ttl=2) as held:
        block_until(lambda: not held.trust_left)
        raise KeyError


def test_a_timed_out_read_loses_nothing(blocking):
    with blocking.subscribe("topic") as messages:
        with pytest.raises(Timeout):
            messages.get(0.01)
        blocking.publish("topic", "hello")
        assert next(messages).text == "hello"
    assert list(messages) == []


def test_close_does_not_release_a_lease_whose_thread_is_still_running(url, blocking):
    node, steps = Node(url, group="test", ttl=30, drain_timeout=0.1), threading.Barrier(2)

    @node.lock("a")
    def work():
        steps.wait(DEADLINE)
        steps.wait(DEADLINE)

    with ThreadPoolExecutor() as pool:
        result = pool.submit(work)
        steps.wait(DEADLINE)
        with pytest.raises(Timeout):
            node.close()
        with blocking.try_lock("a") as held:
            steps.wait(DEADLINE)
        assert held is None
        assert isinstance(result.exception(), LeaseLost)


@pytest.mark.parametrize("error", [ValueError("\ud800"), SystemExit(1)], ids=["surrogate", "exit"])
def test_failed_work_is_logged_and_restarted(blocking, caplog, error):
    errors, restarted = [error], threading.Event()

    @blocking.shards("orders", count=1)
    def work(shard):
        if errors:
            raise errors.pop()
        restarted.set()
        shard.wait_for_drain()

    assert restarted.wait(DEADLINE)
    assert [record.exc_info[1] for record in caplog.records if record.exc_info] == [error]


def test_work_can_close_its_own_node(blocking):
    blocking.election("leader")(lambda term: blocking.close())
    blocking.serve()
    block_until(lambda: not any(it.name.startswith("coordinator") for it in threading.enumerate()))


def test_serve_raises_the_error_of_a_failed_service(blocking):
    blocking.election("leader", ttl=3600)(print)
    with pytest.raises(Invalid, match=r"(?i)ttl"):
        blocking.serve()


def test_invalid_positions_are_rejected(blocking):
    shards = Queue()
    blocking.shards("orders", count=1)(lambda shard: shards.put(shard) or shard.wait_for_drain())
    shard = shards.get(timeout=DEADLINE)
    for position in (object(), float("nan"), "x" * 2_000_000):
        with pytest.raises(Invalid):
            shard.save(position)
    shard.save(None)
    assert shard.load(default=1) is None


def test_a_generator_can_exit_a_shared_semaphore_on_another_thread(blocking):
    semaphore = blocking.semaphore("a", 2)

    def hold():
        with semaphore as permit:
            yield permit

    generators = [hold(), hold()]
    with ThreadPoolExecutor() as pool:
        first, second = pool.map(next, generators)
    next(generators[0], None)
    assert second.trust_left and not first.trust_left
    next(generators[1], None)


def test_generators_can_share_a_semaphore_through_exit_stacks(blocking):
    semaphore = blocking.semaphore("a", 2)

    def hold():
        with ExitStack() as stack:
            yield stack.enter_context(semaphore)

    generators = [hold(), hold()]
    first, second = map(next, generators)
    next(generators[0], None)
    assert second.trust_left and not first.trust_left
    next(generators[1], None)


def test_serve_restarts_a_closed_node(url):
    node, terms = Node(url, group="test"), []
    node.election("leader")(lambda term: terms.append(term) or node.drain())
    with node:
        block_until(lambda: terms)
    terms.clear()
    node.serve()
    assert terms


def test_serve_restarts_a_node_that_it_closed(url):
    node, terms = Node(url, group="test"), []
    node.election("leader")(lambda term: terms.append(term) or node.drain())
    node.serve()
    node.serve()
    assert len(terms) == 2


def test_a_closing_node_cannot_be_started(blocking):
    with blocking.lock("a"):
        blocking.drain()
        with pytest.raises(Closed, match="still closing"):
            blocking.start()


def test_each_every_loop_has_its_own_timer(blocking):
    with blocking.lock("a") as held:
        next(held.every(3600))
        started = time.monotonic()
        assert len(list(islice(held.every(0.02), 3))) == 3
        assert time.monotonic() - started >= 0.04


def test_a_log_handler_that_uses_the_node_does_not_block_it(blocking, monkeypatch):
    errors = Queue()

    class Publisher(logging.Handler):
        def emit(self, record):
            try:
                blocking.publish("logs", record.getMessage())
            except Invalid as error:
                errors.put(error)
                raise

    monkeypatch.setattr(logging.getLogger("coordinator_fleet"), "handlers", [Publisher()])
    blocking.election("invalid", ttl=3600)(print)
    assert "QueueHandler" in str(errors.get(timeout=DEADLINE))
    block_until(lambda: not blocking.health().ready)
    with blocking.lock("a") as held:
        assert held.token


def test_a_broken_log_filter_does_not_swallow_a_callbacks_error(blocking, monkeypatch):
    started, lists = Queue(), [["a"], None]

    def names():
        return list(lists.pop()) if lists else ["a"]

    monkeypatch.setattr(logging.getLogger("coordinator_fleet"), "filters", [lambda _: 1 / 0])
    blocking.items("tenants", names, refresh_every=0.1)(started.put)
    assert started.get(timeout=DEADLINE).name == "a"


@on("sqlite")
def test_a_sqlite_file_with_the_applications_tables_is_rejected(url):
    Node(url, group="test").start().close()
    with closing(sqlite3.connect(url.removeprefix("sqlite:"))) as connection:
        connection.execute("create table orders (id)")
    with pytest.raises(Invalid, match=r"`orders`.*separate file"):
        Node(url, group="test").start()


@on("sqlite")
def test_the_node_respects_the_applications_lock_on_a_shared_sqlite_file(url):
    node, shards = Node(url, group="test", ttl=30).start(), Queue()
    node.shards("orders", count=1)(lambda shard: shards.put(shard) or shard.wait_for_drain())
    shard = shards.get(timeout=DEADLINE)
    path = url.removeprefix("sqlite:")
    with (
        closing(sqlite3.connect(path, timeout=DEADLINE)) as connection,
        ThreadPoolExecutor() as pool,
    ):
        connection.execute("begin exclusive")
        connection.execute("create table orders as select 42")
        saving = pool.submit(shard.save, 1)
        # The node gives up and reopens the file, which must not release the application's lock.
        block_until(lambda: saving.done() or node.health().failures)
        connection.commit()
        assert isinstance(saving.exception(), CoordinatorError)
        assert connection.execute("pragma integrity_check").fetchall() == [("ok",)]
        assert connection.execute("select * from orders").fetchall() == [(42,)]
    with suppress(CoordinatorError):
        node.close()
