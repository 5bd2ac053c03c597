"""Starting and closing, membership, the bus and credentials."""

import asyncio
import logging
import os
import subprocess
from urllib.parse import urlsplit

import pytest

from coordinator_fleet import (
    Closed,
    Gap,
    Invalid,
    LeaseLost,
    Member,
    Timeout,
    Unavailable,
    connect,
    sync,
)
from support import DEADLINE, STORES, on, setting, soon, until, until_canceled


async def test_members_see_each_others_metadata(url, node):
    async with connect(url, group="test", member="web-1", zone="a", weight=2) as web:
        web.announce({"port": "80"})
        expected = Member("web-1", "a", 2, {"port": "80"})
        async with node.watch_members() as changes:
            while expected not in await soon(anext(changes)):
                pass
        assert expected in node.members()


async def test_messages_arrive_in_order_despite_canceled_reads(node, peer):
    messages = await peer.subscribe("topic", others_only=True)
    await peer.publish("topic", b"own")
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(anext(messages), 0.01)
    await asyncio.gather(*(node.publish("topic", str(number)) for number in range(300)))
    assert [(await soon(anext(messages))).json() for _ in range(300)] == list(range(300))
    await node.publish("topic", bytearray(b"\0\xff"))
    message = await soon(anext(messages))
    assert (message.payload, message.origin) == (b"\0\xff", node.id)


async def test_a_slow_subscriber_receives_a_gap(node):
    async with node.subscribe("topic", capacity=2) as messages:
        for _ in range(50):
            await node.publish("topic", "")
        while not isinstance(await soon(anext(messages)), Gap):
            pass


BURST = [f"{number:0100}" for number in range(20_000)]


async def read_until_gap(messages, limit):
    """Return the texts of up to `limit` messages, stopping at the first gap."""
    texts = []
    while len(texts) < limit and not isinstance(item := await anext(messages), Gap):
        texts.append(item.text)
    return texts


async def publish_all(node, texts):
    # A message fails after 5 s in the publisher's queue, so keep that queue short.
    for first in range(0, len(texts), 1000):
        await asyncio.gather(*(node.publish("topic", it) for it in texts[first : first + 1000]))


@on(*STORES)
async def test_a_default_subscriber_receives_a_burst_in_full(node, peer):
    async with peer.subscribe("topic") as messages:
        await publish_all(node, BURST)
        texts = await soon(read_until_gap(messages, len(BURST)))
    assert len(texts) == len(BURST)
    assert texts == BURST


@on("postgres")
async def test_a_default_subscriber_receives_a_burst_of_notifications(node, postgres, unique):
    async with node.subscribe(unique, channel=True) as messages:
        postgres.execute(
            f"select pg_notify('{unique}', lpad(n::text, 100, '0')) "
            f"from generate_series(0, {len(BURST) - 1}) n"
        )
        texts = await soon(read_until_gap(messages, len(BURST)))
    assert len(texts) == len(BURST)
    assert texts == BURST


async def test_a_subscriber_that_never_reads_buffers_at_most_8_mib(node):
    async with node.subscribe("topic") as unread, node.subscribe("topic") as read:
        for _ in range(20):
            await node.publish("topic", "x" * 1_000_000)
            # Both subscribers get a message at the same time.
            await soon(anext(read))
        assert len(await soon(read_until_gap(unread, 20))) == 8


async def test_a_durable_subscription_resumes_from_a_cursor(redis_url):
    async with connect(redis_url + "&durable=true", group="test") as node:
        await node.publish("topic", "first")
        await node.publish("topic", "second")
        first = await soon(anext(node.subscribe("topic", oldest=True)))
        second = await soon(anext(node.subscribe("topic", after=first.cursor)))
        assert (first.text, second.text) == ("first", "second")


async def test_closing_ends_streams_and_pending_acquires(node, peer):
    async with peer.lock("a"):
        acquire = asyncio.create_task(node.lock("a").__aenter__())
        read = asyncio.ensure_future(anext(await node.subscribe("topic"), "ended"))
        await node.close()
        assert await soon(read) == "ended"
        with pytest.raises(Closed):
            await soon(acquire)
    with pytest.raises(Closed):
        await node.publish("topic", "")
    assert not node.health().ready


async def test_canceling_serve_drains_the_work(node):
    tokens = []

    @node.election("leader")
    async def lead(term):
        serving.cancel()
        await term.wait_for_drain()
        tokens.append(term.token)

    serving = asyncio.create_task(node.serve())
    with pytest.raises(asyncio.CancelledError):
        await serving
    assert tokens


async def test_serve_restarts_a_closed_node(url):
    node, has_led = connect(url, group="test"), asyncio.Event()

    @node.election("leader")
    async def lead(term):
        has_led.set()
        node.drain()

    async with node:
        await soon(has_led.wait())
    has_led.clear()
    await soon(node.serve())
    assert has_led.is_set()


async def test_close_cancels_work_at_the_drain_timeout(url):
    node = await connect(url, group="test", drain_timeout=0.2)
    with pytest.raises(LeaseLost, match="overran"):
        async with node.lock("a"):
            closing = asyncio.create_task(node.close())
            await until_canceled()
    with pytest.raises(Timeout):
        await closing


@on("sqlite")
async def test_an_operator_can_drain_the_node(url):
    async with connect(url, group="test", drain_on_request=True) as node:
        command = [setting("CLI"), "--backend", url, "--group", "test", "drain", node.id]
        await soon(asyncio.gather(node.serve(), asyncio.to_thread(subprocess.check_call, command)))


@on("sqlite")
async def test_an_operator_sees_the_description_of_a_schedule(url):
    async with connect(url, group="test") as node:

        @node.schedule("@daily", name="job", description="Sends the invoices")
        async def job(run):
            pass

        command = [setting("CLI"), "--backend", url, "--group", "test", "schedules"]
        await until(lambda: b"Sends the invoices" in subprocess.check_output(command))


async def test_a_canceled_start_can_be_repeated(url):
    node = connect(url, group="test")
    starting = asyncio.create_task(node.start())
    await asyncio.sleep(0)
    starting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await starting
    async with node, node.lock("a"):
        pass


@on("memory", "redis")
async def test_closed_nodes_leave_no_descriptors_or_tasks(url):
    descriptors, tasks = len(os.listdir("/proc/self/fd")), asyncio.all_tasks()
    kept = []
    for _ in range(10):
        async with connect(url, group="test") as node, node.lock("a") as held:
            kept.append((node, held))
        with sync.Node(url, group="test", metrics=True) as node, node.lock("a") as held:
            kept.append((node, held))
    assert len(os.listdir("/proc/self/fd")) < descriptors + 10
    assert not held.trust_left and "coordinator_ready 0" in node.metrics()
    for use in (held.check, held.progress):
        with pytest.raises(LeaseLost, match="released"):
            use()
    with pytest.raises(Closed):
        node.members()
    assert asyncio.all_tasks() == tasks


async def test_native_logs_reach_the_logger(url, caplog):
    caplog.set_level(logging.DEBUG, "coordinator_fleet")
    async with connect(url, group="test") as node, node.lock("logged-lock"):
        await until(lambda: "logged-lock" in caplog.text)


@pytest.fixture
def login_url(redis_url, redis_client, unique):
    """A URL with the wrong password for a user whose password is `secret-1`."""
    redis_client.execute_command("ACL", "SETUSER", unique, "on", ">secret-1", "~*", "&*", "+@all")
    parts = urlsplit(redis_url)
    yield parts._replace(netloc=f"{unique}:secret-0@{parts.hostname}:{parts.port}").geturl()
    redis_client.acl_deluser(unique)


@pytest.mark.parametrize("is_async", [True, False])
async def test_both_apis_accept_both_kinds_of_credential_callback(login_url, unique, is_async):
    async def fetch():
        return unique, "secret-1"

    options = {"group": "test", "credentials": fetch if is_async else lambda: "secret-1"}
    async with connect(login_url, **options) as node, node.lock("a"):
        pass
    with sync.Node(login_url, **options) as node, node.lock("a"):
        pass


async def test_credentials_can_rotate_while_the_node_closes(login_url, redis_client, unique):
    password = "secret-1"
    async with connect(
        login_url, group="test", credentials=lambda: password, drain_timeout=DEADLINE
    ) as node:
        async with node.lock("a") as held:
            node.drain()
            await held.wait_for_drain()
            password = "secret-2"
            redis_client.execute_command("ACL", "SETUSER", unique, "resetpass", f">{password}")
            assert redis_client.client_kill_filter(user=unique)
            async with node.lock("b", timeout=DEADLINE):
                pass


@pytest.mark.parametrize("login", [None, "secret-2", b"secret-1", {"password": "secret-1"}])
async def test_a_failed_login_never_reveals_the_password(login_url, caplog, login):
    caplog.set_level(logging.DEBUG, "coordinator_fleet")
    node = connect(login_url, group="test", credentials=login and (lambda: login))
    with pytest.raises((Invalid, Unavailable)) as raised:
        await node
    assert "secret" not in f"{node!r} {raised.value!r} {caplog.text}"
