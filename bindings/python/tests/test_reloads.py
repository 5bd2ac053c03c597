"""Old code stops running when a development server or a notebook loads new code."""

from collections.abc import Callable
from pathlib import Path
from queue import Queue
from typing import Any

import pytest

from coordinator_fleet import Lease, Node, connect, sync
from support import DEADLINE, Process, block_until, on, until

SERVICES = {
    "election": lambda node: node.election("a", replace=True),
    "schedule": lambda node: node.schedule("@every 1s", name="a", replace=True),
    "shards": lambda node: node.shards("a", count=1, replace=True),
    "dense_shards": lambda node: node.dense_shards("a", replace=True),
    "items": lambda node: node.items("a", ["acme"], replace=True),
}


@on("sqlite")
@pytest.mark.parametrize("server", ["flask", "django", "uvicorn"])
def test_a_reloader_hands_over_only_what_its_child_runs(
    program: Callable[..., Process], server: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    process = program("development", server)
    process.expect("parent leads")
    process.resume()
    process.expect("child leads")
    for _ in range(2):
        process.expect("parent reports")
    block_until(lambda: "development server's reloader" in process.output)


@pytest.mark.parametrize("kind", SERVICES)
def test_a_service_drains_before_its_replacement_starts(blocking: sync.Node, kind: str) -> None:
    events: Queue[str] = Queue()
    for version, expected in [(1, ["1 started"]), (2, ["1 drained", "2 started"])]:

        @SERVICES[kind](blocking)
        def work(lease: sync.Lease, version: int = version) -> None:
            events.put(f"{version} started")
            lease.wait_for_drain()
            events.put(f"{version} drained")

        assert [events.get(timeout=DEADLINE) for _ in expected] == expected


async def test_a_service_replaces_that_of_an_earlier_node(node: Node, peer: Node) -> None:
    old = node.leadership("leader")
    await until(lambda: old)
    new = peer.leadership("leader", replace=True)
    await until(lambda: new)
    assert not old


@on("sqlite")
@pytest.mark.parametrize("member", [None, "notebook"])
@pytest.mark.parametrize("create", [connect, sync.Node], ids=["asyncio", "blocking"])
async def test_a_node_replaces_the_earlier_one(url: str, create: Any, member: str | None) -> None:
    async def run_cell() -> Any:
        node = create(url, group="test", member=member, replace=True)
        leader = node.leadership("leader")
        await node.start() if create is connect else node.start()
        await until(lambda: leader)
        return node

    with sync.Node(url, group="unrelated") as unrelated:
        old, new = await run_cell(), await run_cell()
        assert old.health().membership == "left"
        assert not unrelated.health().draining
    await new.close() if create is connect else new.close()


async def test_a_closed_node_restarts_with_the_replacement(url: str) -> None:
    node, versions = connect(url, group="test", replace=True), []
    for version in (1, 2):

        @node.election("leader")
        async def lead(_: Lease, version: int = version) -> None:
            versions.append(version)
            node.drain()

        await node.serve()
    assert versions == [1, 2]


@pytest.mark.parametrize("member", [None, "second"])
def test_a_duplicate_service_is_reported_unless_the_member_differs(
    url: str, blocking: sync.Node, caplog: pytest.LogCaptureFixture, member: str | None
) -> None:
    blocking.leadership("leader")
    with sync.Node(url, group="test", member=member) as second:
        second.leadership("leader")
    assert ("`replace=True`" in caplog.text) == (member is None)
