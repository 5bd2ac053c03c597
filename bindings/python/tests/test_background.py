"""A node that starts in the background survives a store that is down."""

import threading
from contextlib import closing

import pytest

from coordinator_fleet import Invalid, Timeout, Unavailable, connect, sync
from support import DEADLINE, Proxy, block_until, on


@pytest.fixture
def down(url):
    """A proxy to the store that refuses connections until it is opened."""
    with closing(Proxy(url)) as proxy:
        yield proxy


@on("redis")
def test_the_node_is_not_ready_until_the_store_is(down):
    node, elected = sync.Node(down.url, group="test", background=True), threading.Event()
    node.election("leader")(lambda term: elected.set() or term.wait_for_drain())
    with node:
        name = node.id
        with pytest.raises(Unavailable, match="hasn't joined"):
            node.try_lock("a").acquire()
        with pytest.raises(Timeout, match="hasn't joined"):
            node.lock("a", timeout=0.1).acquire()
        health = node.health()
        assert (health.ready, health.membership, node.members()) == (False, "joining", [])
        assert [it.name for it in health.failures] == ["connect"]
        down.open()
        assert elected.wait(DEADLINE)
        block_until(lambda: node.health().ready)
        assert [it.id for it in node.members()] == [name]


@on("redis")
async def test_a_node_that_never_joined_closes_cleanly(down):
    async with connect(down.url, group="test", background=True) as node:
        assert not node.health().ready
    assert node.health().membership == "left"


@on("postgres", "redis")
async def test_requests_wait_for_the_first_attempt(url):
    async with connect(url, group="test", background=True) as node, node.try_lock("a") as held:
        assert held


@pytest.mark.parametrize(("url", "group"), [("nonsense", "test"), ("memory:", "")])
def test_an_evident_mistake_is_still_raised(url, group):
    with pytest.raises(Invalid):
        sync.Node(url, group=group, background=True).start()
