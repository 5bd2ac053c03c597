"""A shard's topic consumer. The Rust tests cover the protocol itself."""

import asyncio
import json
import queue
import re
import subprocess
import threading
import time
from datetime import timedelta

import pytest

from coordinator_fleet import Gap, Invalid, LeaseLost, connect, sync
from coordinator_fleet.testing import Sandbox
from support import DEADLINE, block_until, on, run_in_shell, setting, soon


def durable(url):
    option = "durable=true" if url.startswith("redis") else "spill=always"
    return f"{url}{'&' if '?' in url else '?'}{option}"


def on_shard(node, work, count=1):
    """Run `work` once on a shard, and return its result or exception."""
    results = queue.Queue()

    @node.shards("shipping", count=count)
    def run(shard):
        try:
            results.put(work(shard))
        except Exception as error:
            results.put(error)
        shard.wait_for_drain()

    result = results.get(timeout=DEADLINE)
    node.stop_service("shipping")
    return result


def first(shard):
    return next(iter(shard.consume("orders"))).text


def saves(node):
    found = re.search(r'operation="save"\S* (\d+)', node.metrics())
    return int(found[1]) if found else 0


def start_and_stop(url):
    """Run a consumer that stops during its first message, so that it saves no message's cursor."""
    with sync.Node(url, group="test") as node:
        node.publish("orders", "first")
        assert on_shard(node, first) == "first"


def until_last(shard):
    """Return the text of each message, and the cause of each gap, up to the message "last"."""
    seen = []
    for incoming in shard.consume("orders"):
        seen.append(incoming.cause if isinstance(incoming, Gap) else incoming.text)
        if seen[-1] == "last":
            break
    return seen


def restart(url):
    with sync.Node(url, group="test") as node:
        node.publish("orders", "last")
        return on_shard(node, until_last)


def operate(url, arguments):
    done = run_in_shell(f"coordinator {arguments} --group test", url)
    assert done.returncode == 0, done.stderr


def assert_move_is_refused(url, arguments):
    refused = run_in_shell(f"coordinator move {arguments} --group test", url)
    assert refused.returncode == 1
    assert "`shipping` (topic `orders`)" in refused.stderr
    assert "--force" in refused.stderr


@pytest.fixture
def other_url(url, postgres_url, redis_url):
    """A store of another kind than `url`."""
    return postgres_url if url == redis_url else redis_url


@on("memory", "postgres", "redis")
def test_a_publisher_with_the_default_url_reaches_a_consumer_that_is_down(url, blocking):
    start_and_stop(durable(url))
    blocking.publish("orders", "1")
    assert restart(durable(url)) == ["first", "1", "last"]


@on("postgres", "redis")
def test_the_command_stores_messages_until_the_checkpoint_is_deleted(url):
    start_and_stop(durable(url))
    operate(url, "bus publish orders 1")
    operate(url, "checkpoint reset --all shipping")
    operate(url, "bus publish orders 2")
    operate(url, "checkpoint delete --all shipping")
    operate(url, "bus publish orders 3")
    assert restart(durable(url)) == ["first", "1", "2", "last"]


@on("postgres", "redis")
def test_a_running_publisher_keeps_storing_after_the_checkpoint_is_deleted(url, blocking):
    def deliver(text):
        blocking.publish("orders", text)
        while getattr(incoming := next(orders), "text", None) == "first":
            pass
        assert not isinstance(incoming, Gap)
        assert incoming.text == text
        return incoming.cursor

    with sync.Node(durable(url), group="test") as reader, reader.subscribe("orders") as orders:
        assert deliver("1") is None
        start_and_stop(durable(url))
        assert deliver("2")
        operate(url, "checkpoint delete --all shipping")
        time.sleep(1)  # This is how long a publisher may cache the marks.
        # A best-effort message could overtake a stored one.
        assert deliver("3")


@on("postgres")
def test_sql_reaches_a_consumer_that_records_no_retention(url, postgres, unique):
    url = f"{durable(url)}&cleanup=false"
    start_and_stop(url)
    postgres.execute(f"select {unique}.publish('test', 'orders', '1')")
    assert restart(url) == ["first", "1", "last"]


@on("redis")
def test_a_first_message_that_expires_is_a_gap(url, redis_client, unique):
    start_and_stop(durable(url))
    assert redis_client.delete(f"{{{unique}:test/topic/orders}}:log:") == 1
    assert restart(durable(url)) == ["retention", "last"]


@on("redis")
@pytest.mark.parametrize("cleanup", ["true", "false"])
def test_a_publisher_with_the_default_url_uses_the_consumers_limits(
    url, redis_client, unique, cleanup
):
    start_and_stop(f"{durable(url)}&retention=72h&log_entries=500000&cleanup={cleanup}")
    metadata = f"{{{unique}:test/topic/orders}}:log-meta:"
    for script_url in [url, durable(url)]:
        redis_client.hdel(metadata, "tidy")
        with sync.Node(script_url, group="test") as script:
            script.publish("orders", "1")
        assert redis_client.hmget(metadata, "kept", "entries") == [b"259200000", b"500000"]


@on("redis")
@pytest.mark.parametrize("action", ["publish", "subscribe"])
def test_without_cleanup_a_process_only_raises_the_limits(url, redis_client, unique, action):
    def run(parameters):
        with sync.Node(f"{durable(url)}&{parameters}", group="test") as node:
            if action == "publish":
                node.publish("orders", "1")
            else:
                node.subscribe("orders").close()

    stream, metadata = (f"{{{unique}:test/topic/orders}}:{kind}:" for kind in ["log", "log-meta"])
    operate(durable(url), "bus publish orders 1")
    run("cleanup=false&retention=48h")
    assert [redis_client.ttl(key) for key in [stream, metadata]] == [-1, -1]

    operate(f"{durable(url)}&cleanup=true", "bus publish orders 2")
    run("cleanup=false&retention=240h&log_entries=500000")
    run("cleanup=false&retention=72h&log_entries=200000")
    assert redis_client.hmget(metadata, "kept", "entries") == [b"864000000", b"500000"]
    assert redis_client.ttl(metadata) > redis_client.ttl(stream) > 240 * 3600


@on("postgres")
def test_without_cleanup_a_process_only_raises_the_recorded_retention(url, postgres, unique):
    for hours in [24, 72, 48]:
        with sync.Node(f"{durable(url)}&cleanup=false&retention={hours}h", group="test") as node:
            node.publish("orders", "1")
    assert postgres.execute(f"select retention from {unique}.log_kept").fetchall() == [(259200000,)]


@on("postgres", "redis")
def test_move_refuses_to_leave_unread_messages_behind(url, sqlite_url):
    start_and_stop(durable(url))
    assert_move_is_refused(url, sqlite_url)
    assert restart(durable(url)) == ["first", "last"]


@on("postgres", "redis")
@pytest.mark.parametrize("command", ["reset --all", "forget-source"])
def test_move_still_knows_a_consumer_that_has_forgotten_its_source(url, other_url, command):
    start_and_stop(durable(url))
    operate(url, f"checkpoint {command} shipping")
    assert_move_is_refused(url, f"'{other_url}'")
    operate(url, f"move --force '{other_url}'")
    operate(other_url, "bus publish orders 1")
    operate(other_url, "checkpoint reset --all shipping")
    assert restart(durable(other_url)) == ["1", "last"]


@on("redis")
@pytest.mark.parametrize(("command", "expected"), [("reset", ["1", "last"]), ("delete", ["last"])])
def test_import_marks_the_topic_unless_it_was_retired(url, other_url, tmp_path, command, expected):
    start_and_stop(durable(url))
    operate(url, f"checkpoint {command} --all shipping")
    operate(url, f"export {tmp_path}/export")
    operate(other_url, f"import {tmp_path}/export")
    operate(other_url, "bus publish orders 1")
    assert restart(durable(other_url)) == expected


@on("postgres", "redis")
def test_moving_back_refuses_to_leave_unread_messages_behind(url, other_url):
    start_and_stop(durable(url))
    operate(url, f"move --force '{other_url}'")
    operate(other_url, "bus publish orders 1")
    assert_move_is_refused(other_url, f"--replace '{url}'")


async def test_asyncio_keeps_the_position_and_repeats_a_failed_message(url, peer):
    seen = asyncio.Queue()
    failures = [RuntimeError("try again")]

    async def consume(shard):
        async for message in shard.consume("orders"):
            seen.put_nowait(message.text)
            if message.text == "2" and failures:
                raise failures.pop()

    async with connect(durable(url), group="test") as node:
        node.shards("shipping", count=1)(consume)
        await node.publish("orders", "1")
        assert await soon(seen.get()) == "1"
        await peer.publish("orders", "best effort")
        assert await soon(seen.get()) == "best effort"

    async with connect(durable(url), group="test") as successor:
        successor.shards("shipping", count=1)(consume)
        for text in "23":
            await successor.publish("orders", text)
        assert [await soon(seen.get()) for _ in range(3)] == ["2", "2", "3"]


def test_a_second_loop_repeats_the_message_that_ended_the_first(url):
    def work(shard):
        orders = shard.consume("orders")
        for message in orders:
            if message.text == "2":
                break
        return next(iter(orders)).text

    with sync.Node(durable(url), group="test") as node:
        for text in "123":
            node.publish("orders", text)
        assert on_shard(node, work) == "2"


def test_stopping_the_service_saves_the_current_message_and_leaves_the_backlog(url):
    handling, seen = threading.Event(), []
    with sync.Node(durable(url), group="test") as node:
        for text in "123":
            node.publish("orders", text)

        @node.shards("shipping", count=1)
        def consume(shard):
            for message in shard.consume("orders"):
                seen.append(message)
                handling.set()
                shard.wait_for_drain()

        assert handling.wait(DEADLINE)
        node.stop_service("shipping")
        assert [it.text for it in seen] == ["1"]

    with sync.Node(durable(url), group="test") as successor:
        checkpoint, text = on_shard(successor, lambda shard: (shard.load(), first(shard)))
    assert text == "2"
    # A hand-written loop can resume from the same checkpoint.
    assert checkpoint == seen[0].cursor


def test_save_every_never_skips_the_message_that_ended_a_loop(url):
    def work(shard):
        orders, seen = shard.consume("orders", save_every=3600), []
        for message in orders:
            seen.append(message.text)
            if message.text == "2":
                break
        # This loop stays open, as it does while a traceback refers to it.
        left_open = iter(orders)
        seen += [next(left_open).text, next(left_open).text]
        return [*seen, first(shard)]

    with sync.Node(durable(url), group="test") as node:
        for text in "1234":
            node.publish("orders", text)
        assert on_shard(node, work) == ["1", "2", "2", "3", "3"]


async def test_save_every_repeats_only_the_failed_message(url):
    seen = asyncio.Queue()
    failures = [RuntimeError("try again")]
    async with connect(durable(url), group="test") as node:
        for text in "1234":
            await node.publish("orders", text)

        @node.shards("shipping", count=1)
        async def consume(shard):
            async for message in shard.consume("orders", save_every=3600):
                seen.put_nowait(message.text)
                if message.text == "3" and failures:
                    raise failures.pop()

        assert [await soon(seen.get()) for _ in range(5)] == list("12334")


@on("memory", "postgres", "redis")
@pytest.mark.parametrize(("breaks", "expected"), [(False, "4"), (True, "3")])
def test_save_every_repeats_no_handled_message_after_a_handoff(url, breaks, expected):
    handling = threading.Event()
    with sync.Node(durable(url), group="test", metrics=True) as node:
        for text in "1234":
            node.publish("orders", text)

        @node.shards("shipping", count=1)
        def consume(shard):
            for message in shard.consume("orders", save_every=3600):
                if message.text == "3":
                    handling.set()
                    shard.wait_for_drain()
                    if breaks:
                        break

        assert handling.wait(DEADLINE)
        assert saves(node) == 1  # the start position

    with sync.Node(durable(url), group="test") as successor:
        assert on_shard(successor, first) == expected


def test_save_every_saves_while_the_loop_waits(url):
    with sync.Node(durable(url), group="test", metrics=True) as node:
        node.publish("orders", "1")

        @node.shards("shipping", count=1)
        def consume(shard):
            for _ in shard.consume("orders", save_every=timedelta(milliseconds=50)):
                pass

        block_until(lambda: saves(node) == 2)


@pytest.mark.parametrize("interval", [-1, float("nan"), "1s"])
def test_a_bad_save_every_is_invalid(url, interval):
    with sync.Node(durable(url), group="test") as node:
        error = on_shard(node, lambda shard: list(shard.consume("orders", save_every=interval)))
    assert isinstance(error, Invalid)
    assert "save_every" in str(error)


def test_the_checkpoints_of_a_hand_written_loop_are_read(url):
    def work(shard):
        with node.subscribe("orders", oldest=True) as orders:
            shard.save(next(orders).cursor)
        after_cursor = first(shard)
        shard.save(None)
        return after_cursor, first(shard)

    with sync.Node(durable(url), group="test") as node:
        for text in "12":
            node.publish("orders", text)
        assert on_shard(node, work) == ("2", "1")


def test_a_lost_lease_ends_the_loop_without_saving():
    with Sandbox() as sandbox:
        node = sync.Node(durable(sandbox.url), group="test")
        node.start()
        for text in "12":
            node.publish("orders", text)
        events = queue.Queue()
        lose = [sandbox.lose_lease]

        @node.shards("shipping", count=1)
        def consume(shard):
            try:
                for message in shard.consume("orders"):
                    events.put(message.text)
                    if lose:
                        lose.pop()("shipping")
            except LeaseLost:
                events.put("lost")
                raise

        assert [events.get(timeout=DEADLINE) for _ in range(4)] == ["1", "lost", "1", "2"]


def test_an_open_iterator_does_not_delay_a_handoff(url):
    def abandon(shard):
        orders = iter(shard.consume("orders"))
        next(orders)
        return orders

    with sync.Node(durable(url), group="test") as node:
        node.publish("orders", "1")
        orders = on_shard(node, abandon)
        with sync.Node(durable(url), group="test") as successor:
            assert on_shard(successor, first) == "1"
        with pytest.raises(LeaseLost):
            next(orders)


@pytest.mark.parametrize(
    ("is_durable", "count", "checkpoint", "advice"),
    [
        (False, 1, None, "`durable=true`"),
        (True, 2, None, "a count of 1"),
        (True, 1, 42, "checkpoint reset"),
    ],
)
def test_an_unsafe_setup_is_invalid(url, is_durable, count, checkpoint, advice):
    def work(shard):
        if checkpoint:
            shard.save(checkpoint)
        return first(shard)

    with sync.Node(durable(url) if is_durable else url, group="test") as node:
        error = on_shard(node, work, count)
    assert isinstance(error, Invalid)
    assert advice in str(error)


@on("postgres", "redis")
def test_the_logged_command_skips_a_message_that_always_fails(url, caplog):
    def run(command):
        return run_in_shell(command, durable(url))

    def advice():
        return re.search(r"message (\S+) of .* run `(.*)`", caplog.text)

    seen = queue.Queue()
    with sync.Node(durable(url), group="Ann's shop") as node:
        for text in ["1", "bad", "2"]:
            node.publish("orders", text)

        @node.shards("shipping", count=1)
        def consume(shard):
            for message in shard.consume("orders"):
                seen.put(int(message.text))

        block_until(advice)
        cursor, command = advice().groups()
        tail = run("""coordinator bus tail orders --group "Ann's shop" --oldest --json -n 3""")
        texts = {it["cursor"]: it["text"] for it in map(json.loads, tail.stdout.splitlines())}
        assert texts[cursor] == "bad"

        assert run(command).returncode == 0
        assert [seen.get(timeout=DEADLINE) for _ in range(2)] == [1, 2]
        repeated = run(command)
        assert repeated.returncode == 1
        assert "its position has moved" in repeated.stderr


@on("redis")
def test_save_every_refuses_the_logged_command_after_an_outage(url, caplog):
    def advice():
        return re.search(r"keeps failing.* run `(.*)`", caplog.text)

    is_up, seen = threading.Event(), queue.Queue()
    with sync.Node(durable(url), group="test") as node:
        for text in "123":
            node.publish("orders", text)

        @node.shards("shipping", count=1)
        def consume(shard):
            for message in shard.consume("orders", save_every=3600):
                if not is_up.is_set():
                    raise ConnectionError("the warehouse is down")
                seen.put(message.text)

        block_until(advice)
        is_up.set()
        assert [seen.get(timeout=DEADLINE) for _ in range(3)] == list("123")
        assert "its position has moved" in run_in_shell(advice()[1], durable(url)).stderr


@on("postgres", "redis")
def test_the_lag_of_a_hung_handler_counts_from_publication(url):
    def lag():
        found = re.search(r"^coordinator_topic_lag_seconds\S* (\S+)", node.metrics(), re.MULTILINE)
        return float(found[1]) if found else 0

    release = threading.Event()
    with sync.Node(durable(url), group="test", metrics=True) as node:
        node.start()
        before_publishing = time.monotonic()
        node.publish("orders", "1")
        time.sleep(2)  # This is the wait that the gauge must include.

        @node.shards("shipping", count=1)
        def consume(shard):
            for _ in shard.consume("orders"):
                release.wait()

        try:
            block_until(lag)
            assert 2 <= lag() <= time.monotonic() - before_publishing + 1
        finally:
            release.set()
        block_until(lambda: lag() == 0)


@on("redis")
def test_a_standby_reports_a_gap_after_redis_loses_its_data(url, redis_client, unique):
    def serve(node):
        seen = queue.Queue()

        @node.shards("shipping", count=1)
        def consume(shard):
            seen.put("started")
            for incoming in shard.consume("orders"):
                seen.put(incoming)

        return seen

    url = f"{durable(url)}&max_ttl=3s"
    with (
        sync.Node(url, group="test", member="owner", ttl=3) as owner,
        sync.Node(url, group="test", member="standby", ttl=3) as standby,
    ):
        # Owning the shard first proves that the standby serves the keyspace before the loss.
        seen_by_standby = serve(standby)
        assert seen_by_standby.get(timeout=DEADLINE) == "started"
        seen_by_owner = serve(owner)
        cordon = [setting("CLI"), "--backend", url, "--group", "test", "cordon", "standby"]
        subprocess.run(cordon, check=True, timeout=DEADLINE)
        assert seen_by_owner.get(timeout=DEADLINE) == "started"
        owner.publish("orders", "1")
        assert seen_by_owner.get(timeout=DEADLINE).text == "1"

        redis_client.delete(*redis_client.scan_iter(f"*{unique}*", count=1000))
        owner.close()
        standby.publish("orders", "2")
        while (first := seen_by_standby.get(timeout=DEADLINE)) == "started":
            pass
        assert isinstance(first, Gap)
        assert first.cause == "log-reset"


@on("memory", "postgres", "redis")
def test_a_keyspace_with_a_position_refuses_another_topic(url):
    def save_one(shard):
        messages = iter(shard.consume("orders"))
        return [next(messages).text, next(messages).text]

    with sync.Node(durable(url), group="test") as node:
        node.publish("orders", "1")
        node.publish("orders", "2")
        assert on_shard(node, save_one) == ["1", "2"]

    with sync.Node(durable(url), group="test") as node:
        error = on_shard(node, lambda shard: next(iter(shard.consume("refunds"))))
        assert isinstance(error, Invalid)
        assert "has positions in topic `orders`" in str(error)
