"""Mistakes fail early, with a message that names the problem."""

import asyncio
import json
import pickle
import socket
from datetime import timedelta

import pytest

from coordinator_fleet import Closed, Invalid, LeaseLost, Unavailable, connect, sync
from coordinator_fleet._native import Bridge, BridgeError
from support import block_until, on


def plain(lease):
    pass


async def coroutine(lease):
    pass


def generator(lease):
    yield


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("url", None),
        ("url", "nope:"),
        ("group", ""),
        ("ttl", -1),
        ("ttl", 3600),
        ("ttl", "5"),
        ("ttl", float("nan")),
        ("ttl", timedelta(seconds=-5)),
        ("stall_limit", 0),
        ("weight", 1.5),
        ("metadata", ["a"]),
    ],
)
def test_an_invalid_setting_is_named(name, value):
    with pytest.raises(Invalid, match=f"(?i){name}"):
        sync.Node(**{"url": "memory:", "group": "test", name: value}).start()


@pytest.mark.parametrize(
    ("message", "call"),
    [
        ("name", lambda node: node.lock(42).__enter__()),
        ("name", lambda node: node.lock("").__enter__()),
        ("Unicode", lambda node: node.lock("\ud800").__enter__()),
        ("timeout", lambda node: node.lock("a", timeout=-1).__enter__()),
        ("limit", lambda node: node.semaphore("a", 0).__enter__()),
        ("61", lambda node: node.schedule("61 * * * *", name="a")),
        ("Mars", lambda node: node.schedule("@daily", name="a", time_zone="Mars")),
        ("count", lambda node: node.shards("a", count=100_000)),
        ("name: unsupported type function", lambda node: node.election(plain)),
        ("list of strings", lambda node: node.items("a", "acme")),
        ("found int", lambda node: node.items("a", [1])),
        ("payload", lambda node: node.publish("a", 5)),
        ("topic", lambda node: node.subscribe(None)),
        ("election", lambda node: node.watch_leader("").get(5)),
        ("timeout", lambda node: node.subscribe("a").get(-1)),
        ("port", lambda node: node.announce({"port": 80})),
        ("already declared", lambda node: [node.election("a")(plain) for _ in range(2)]),
    ],
)
def test_an_invalid_argument_is_rejected(blocking, message, call):
    with pytest.raises(Invalid, match=message):
        call(blocking)


@pytest.mark.parametrize("method", ["election", "shards", "lock"])
@pytest.mark.parametrize(
    ("create", "function", "message"),
    [
        (connect, plain, "async def"),
        (sync.Node, coroutine, "plain `def`"),
        (sync.Node, generator, "generator"),
        (connect, None, "expected a function"),
    ],
)
def test_the_wrong_kind_of_function_fails_immediately(method, create, function, message):
    with pytest.raises(TypeError, match=message):
        getattr(create("memory:", group="test"), method)("a")(function)


def test_a_hidden_coroutine_is_not_mistaken_for_completed_work(blocking, caplog):
    blocking.election("a")(lambda term: coroutine(term))
    block_until(lambda: "returned a coroutine" in caplog.text)


@on("redis")
def test_replaying_messages_requires_a_durable_bus(blocking):
    with pytest.raises(Invalid, match="requires a durable bus") as raised:
        blocking.subscribe("a", oldest=True)
    assert "Start::" not in str(raised.value)


def test_work_must_accept_its_lease(blocking):
    with pytest.raises(TypeError, match="one argument"):
        blocking.schedule("@daily", name="a")(lambda: None)


def test_try_lock_is_not_a_decorator(blocking):
    with pytest.raises(TypeError, match="timeout=0"):
        blocking.try_lock("a")(plain)


async def test_a_node_must_be_started_before_use():
    with pytest.raises(Closed, match="has not started"):
        await connect("memory:", group="test").publish("a", "")


async def test_a_node_rejects_another_event_loop(node):
    with pytest.raises(Invalid, match="different event loop"):
        await asyncio.to_thread(asyncio.run, node.publish("a", ""))


@pytest.mark.parametrize("scheme", ["postgres", "redis", "mysql"])
async def test_a_refused_connection_is_reported_without_the_password(scheme):
    with socket.socket() as unused, pytest.raises(Unavailable) as raised:
        unused.bind(("127.0.0.1", 0))
        await connect(f"{scheme}://app:secret@127.0.0.1:{unused.getsockname()[1]}/0", group="test")
    assert "secret" not in str(raised.value)


def test_exceptions_survive_pickling():
    error = pickle.loads(pickle.dumps(LeaseLost("lost", "expired")))
    assert (str(error), error.cause) == ("lost", "expired")


REQUESTS = [
    {"connect": {"url": "postgres://me:s3cret@host/db", "group": "g", "ttl": 1.5, "weight": 2}},
    {"acquire": {"kind": {"semaphore": {"limit": 3}}, "name": "a", "wait": True}},
    {"serve": {"schedule": {"name": "a", "cron": "0 3 * * MON", "time_zone": "UTC"}}},
    {"open": {"topic": {"topic": "t", "start": {"after": "c"}, "capacity": 10}}},
]
ODD_VALUES = [None, True, -1, 2**64, 1e308, "", "\0", "é" * 5000, [], {}, {"é" * 5000: 1}]


def variations(value):
    """Yield copies of a request in which one value is replaced, or one field is added."""
    yield from ODD_VALUES
    if isinstance(value, dict):
        yield {**value, "é" * 5000: 1}
        for name, inner in value.items():
            yield from ({**value, name: it} for it in variations(inner))


@pytest.mark.parametrize("valid", REQUESTS)
def test_a_malformed_request_gets_a_short_error_without_the_password(valid):
    Bridge.check(json.dumps(valid))
    errors = []
    for request in variations(valid):
        try:
            Bridge.check(json.dumps(request))
        except BridgeError as error:
            errors.append(json.loads(str(error)))
    assert {it["kind"] for it in errors} == {"invalid"}
    assert max(len(it["message"].encode()) for it in errors) <= 4096
    assert not any("s3cret" in it["message"] for it in errors)


@pytest.mark.parametrize(
    ("url", "words"),
    [
        ("${hunter2}", "unexpanded variable"),
        ('"postgres://me:hunter2@db/app"', "remove the quotes"),
        (" postgres://me:hunter2@db/app", "starts with a space"),
        ("hunter2.db", "put `sqlite:` before it"),
        ("jdbc:postgresql://db/app?password=hunter2", "remove the `jdbc:` prefix"),
        ("mysql://me@127.0.0.1:1/app&password=hunter2", "start the parameters with"),
    ],
)
def test_a_mistake_in_the_url_is_described_without_quoting_it(url, words):
    with pytest.raises(Invalid, match=words) as raised:
        sync.Node(url, group="test").start()
    assert "hunter2" not in str(raised.value)
