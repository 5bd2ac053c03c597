"""Nodes on several event loops, and loops that can't watch a socket, as on Windows."""

import asyncio
import threading
import warnings
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, closing
from typing import Any

import pytest

from coordinator_fleet import Closed, Lease, Node, Run, connect
from coordinator_fleet.testing import Sandbox
from support import DEADLINE, block_until, on, soon

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # FastAPI imports deprecated modules of its dependencies.
    from fastapi import FastAPI
    from fastapi.testclient import TestClient


class LoopWithoutReaders(asyncio.SelectorEventLoop):
    def add_reader(self, *_):
        raise NotImplementedError

    remove_reader = add_reader


def new_event_threads(before):
    return [it for it in set(threading.enumerate()) - before if it.name == "coordinator events"]


def test_a_node_works_and_leaves_no_thread_behind(url):
    before = set(threading.enumerate())

    async def main():
        async with connect(url, group="test") as node, node.lock("a") as held:
            assert held.token
            assert new_event_threads(before)

    with closing(LoopWithoutReaders()) as loop:
        loop.run_until_complete(soon(main()))
        block_until(lambda: not new_event_threads(before))


def test_a_node_drains_when_every_task_is_canceled(url):
    before = set(threading.enumerate())

    async def main():
        await connect(url, group="test")
        # This is how `asyncio.run` ends.
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await soon(asyncio.wait(tasks))

    with closing(LoopWithoutReaders()) as loop:
        loop.run_until_complete(main())
        block_until(lambda: not new_event_threads(before))


async def next_token(node: Node) -> int:
    async with node.lock("a", timeout=DEADLINE) as held:
        return held.token


def create_app(node: Node) -> FastAPI:
    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with node:
            yield

    app = FastAPI(lifespan=lifespan)

    @app.get("/")
    async def token() -> int | None:
        assert node.health().ready and node.id
        async with node.try_lock("a") as held:
            return held and held.token

    return app


@pytest.mark.usefixtures("coordinator")
@pytest.mark.parametrize("options", [{}, {"background": True, "member": "web"}])
def test_a_test_client_can_use_a_new_loop_for_each_request(options: dict[str, Any]) -> None:
    client = TestClient(create_app(connect("production:", group="test", **options)))
    first, second, third = (client.get("/").json() for _ in range(3))
    assert first < second < third


@pytest.mark.usefixtures("coordinator")
async def test_a_test_and_its_client_exclude_each_other() -> None:
    node = connect("production:", group="test", member="web")
    client = TestClient(create_app(node))
    async with node.lock("a"):
        assert client.get("/").json() is None
        with client:
            assert client.get("/").json() is None
    assert client.get("/").json()


def test_a_test_can_run_a_schedule_while_its_client_runs_the_node(coordinator: Sandbox) -> None:
    node = connect("production:", group="test")

    @node.schedule("@yearly", name="job")
    async def job(_: Run) -> int:
        return await next_token(node)

    with TestClient(create_app(node)) as client:
        assert asyncio.run(coordinator.run_schedule("job")) < client.get("/").json()


def run_without_cleanup(coroutine: Coroutine[Any, Any, Any]) -> Any:
    with closing(asyncio.new_event_loop()) as loop:
        return loop.run_until_complete(coroutine)


@on("sqlite")
@pytest.mark.parametrize("run", [asyncio.run, run_without_cleanup])
def test_a_node_works_on_later_loops_until_it_is_closed(url: str, run: Callable[..., Any]) -> None:
    node = connect(url, group="test", member="web")
    run(node.start())
    assert run(next_token(node)) < run(next_token(node))
    run(node.close())
    assert node.health().membership == "left"
    with pytest.raises(Closed):
        run(next_token(node))


def test_services_that_stopped_with_their_loop_are_reported_and_can_restart(
    url: str, caplog: pytest.LogCaptureFixture
) -> None:
    node, is_restarted, has_led = connect(url, group="test"), False, threading.Event()

    @node.election("leader")
    async def lead(term: Lease) -> None:
        if is_restarted:
            has_led.set()
            node.drain()
        await term.wait_for_drain()

    asyncio.run(node.start())
    asyncio.run(next_token(node))
    assert "call `await node.start()` again" in caplog.text
    is_restarted = True
    asyncio.run(soon(node.serve()))
    assert has_led.is_set()
