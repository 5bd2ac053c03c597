"""An election's function that returns may have left a thread or a task running."""

import asyncio
import queue
import threading
from contextlib import suppress

import pytest

from coordinator_fleet import LeaseLost, connect, sync
from coordinator_fleet.testing import Sandbox
from support import DEADLINE, block_until, on, run_in_shell, soon, until

KEPT = "this member remains the leader"
ENDED = "won't campaign again"


def errors(caplog):
    return [record.getMessage() for record in caplog.records if record.levelname == "ERROR"]


def assert_failed(node, caplog):
    block_until(lambda: errors(caplog))
    [error] = errors(caplog)
    assert ENDED in error
    health = node.health()
    assert not health.ready
    assert [failure.name for failure in health.failures] == ["election/poller"]


@on("sqlite", "postgres", "redis")
def test_a_leader_that_returns_keeps_its_term_until_a_handoff(url, caplog):
    terms = queue.Queue()
    with (
        sync.Node(url, group="test", member="a", metrics=True) as a,
        sync.Node(url, group="test", member="b") as b,
    ):
        a.election("poller")(lambda term: terms.put(("a", term)))
        _, term = terms.get(timeout=DEADLINE)
        block_until(lambda: KEPT in caplog.text)
        b.election("poller")(lambda term: terms.put(("b", term)) or term.wait_for_drain())
        assert b.leader_of("poller").id == "a" and term.token and a.health().ready

        command = "coordinator transfer poller b --group test"
        block_until(lambda: run_in_shell(command, url).returncode == 0)
        assert terms.get(timeout=DEADLINE)[0] == "b"
        assert_failed(a, caplog)
        assert "coordinator_ready 0" in a.metrics()
        with pytest.raises(LeaseLost):
            term.check()

        # A candidate would have been waiting for longer than `b`, and would be elected first.
        b.election("poller", replace=True)(lambda term: terms.put(("b again", term)))
        assert terms.get(timeout=DEADLINE)[0] == "b again"


async def test_a_leader_that_returns_fails_after_a_loss_until_it_is_stopped(node, caplog):
    terms = []

    @node.election("poller", stall_limit=1, ttl=2)
    async def lead(term):
        terms.append(term)

    await asyncio.to_thread(assert_failed, node, caplog)
    await node.stop_service("poller")
    assert node.health().ready and len(terms) == 1


def test_a_loss_before_the_function_returns_also_fails(caplog):
    with Sandbox() as sandbox, sync.Node(sandbox.url, group="test") as node:
        node.election("poller")(lambda term: sandbox.lose_lease("poller"))
        assert_failed(node, caplog)


async def test_a_function_that_returns_when_it_is_canceled_campaigns_again():
    terms = []
    with Sandbox() as sandbox:
        async with connect(sandbox.url, group="test") as node:

            @node.election("poller")
            async def lead(term):
                terms.append(term)
                with suppress(asyncio.CancelledError):
                    if len(terms) == 1:
                        sandbox.lose_lease("poller")
                        await asyncio.Event().wait()
                    await term.wait_for_drain()

            await until(lambda: len(terms) == 2)
            assert node.health().ready


def test_a_thread_can_keep_using_the_term(blocking, caplog):
    tokens = queue.Queue()

    @blocking.election("poller")
    def lead(term):
        def poll():
            block_until(lambda: KEPT in caplog.text)
            next(term.every(1))
            tokens.put(term.token)

        threading.Thread(target=poll).start()

    assert tokens.get(timeout=DEADLINE) == blocking.leader_of("poller").token
    blocking.close()
    assert not errors(caplog)


@pytest.mark.parametrize("closes", [True, False])
def test_a_shutdown_is_not_an_error(url, caplog, closes):
    node = connect(url, group="test")

    @node.election("poller")
    async def lead(term):
        pass

    async def main():
        await node.start()
        await until(lambda: KEPT in caplog.text)
        if closes:
            await node.close()

    asyncio.run(main())
    assert not errors(caplog)


async def test_a_leader_withdraws_by_stopping_its_service(node, peer, caplog):
    elected = asyncio.Event()

    @node.election("once")
    async def lead(term):
        elected.set()
        await node.stop_service("once")

    await soon(elected.wait())
    successor = peer.leadership("once")
    await until(lambda: successor.is_leader)
    assert node.health().ready and not caplog.records
