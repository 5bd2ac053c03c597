"""Printing, inspecting or debugging an object doesn't change it."""

import asyncio
import inspect
import io
import pdb
import pprint
import threading
from contextlib import suppress
from typing import Any

import pytest

from coordinator_fleet import Closed, Node, connect, sync
from support import DEADLINE, block_until, soon


def examine(value: object) -> None:
    repr(value)
    pprint.pformat(value)
    inspect.getmembers(value)
    debugger = pdb.Pdb(stdin=io.StringIO("p not value\ncontinue\n"), stdout=io.StringIO())
    debugger.nosigint = True
    debugger.run("value", {"value": value})


@pytest.mark.parametrize("is_waiting", [False, True])
async def test_a_task_that_acquires_a_lock_can_be_printed(node: Node, is_waiting: bool) -> None:
    asyncio.get_running_loop().set_debug(True)
    async with node.lock("a"):
        acquiring = node.lock("a").acquire()
        task = asyncio.create_task(acquiring)
        if is_waiting:
            await asyncio.sleep(0)
            assert acquiring
        examine(task)
        examine(acquiring)
        task.print_stack(file=io.StringIO())
        assert "Lock.acquire()" in repr(task)
    await (await soon(task)).release()
    assert "finished" in repr(task)


async def test_an_acquire_that_was_tested_can_still_be_awaited(node: Node) -> None:
    acquiring = node.lock("a").acquire()
    with suppress(TypeError):
        bool(acquiring)
    await (await acquiring).release()


async def test_a_lock_works_after_it_has_been_inspected(node: Node, blocking: sync.Node) -> None:
    lock = node.try_lock("a")
    examine(lock)
    async with lock as held:
        examine(held)
        blocking_lock = blocking.try_lock("a")
        examine(blocking_lock)
        with blocking_lock as other:
            assert held and not other


async def test_inspecting_a_node_does_not_connect_it(url: str, blocking: sync.Node) -> None:
    assert "id" in dir(blocking)
    idle = sync.Node("sqlite:/missing/directory/fleet.db", group="test")
    examine(idle)
    unstarted = connect(url, group="test")
    examine(unstarted)
    with pytest.raises(Closed):
        _ = unstarted.id


def test_inspecting_a_run_does_not_interrupt_it(url: str, blocking: sync.Node) -> None:
    runs: list[Any] = []
    finished = threading.Event()
    with sync.Node(url, group="test") as node:

        @node.schedule("@every 1s", name="job")
        def job(run: sync.Run) -> None:
            runs.append(run)
            finished.wait(DEADLINE)

        node.start()
        block_until(lambda: runs)
        node.drain()
        block_until(lambda: node.health().draining)
        examine(runs[0])
        finished.set()
    assert [it.outcome for it in blocking.schedule_report("job").runs] == ["succeeded"]
