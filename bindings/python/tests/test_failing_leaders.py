"""A leader whose function keeps failing is visible to an operator."""

import asyncio
import json
import subprocess
from typing import Any

from coordinator_fleet import Lease, Node, sync
from support import block_until, on, run_in_shell, setting

ERROR = "cannot reach postgres://app:hunter2@db/app"


def assert_reported(url: str, member: str) -> None:
    command = [setting("CLI"), "--backend", url, "--group", "test", "status"]

    def leaders() -> Any:
        return json.loads(subprocess.check_output([*command, "--json"]))["failing_leaders"]

    block_until(lambda: any(leader["failures"] > 1 for leader in leaders()))
    [leader] = leaders()
    assert (leader["election"], leader["member"]) == ("mailer", member)
    assert leader["error"].startswith("RuntimeError: cannot reach postgres://app:")
    assert "hunter2" not in leader["error"]
    assert "mailer failed" in subprocess.check_output(command, text=True)


@on("sqlite", "postgres", "redis")
async def test_status_shows_a_leader_that_keeps_failing(url: str, node: Node) -> None:
    @node.election("mailer")
    async def lead(term: Lease) -> None:
        raise RuntimeError(ERROR)

    await asyncio.to_thread(assert_reported, url, node.id)


@on("sqlite")
def test_status_shows_a_blocking_leader_that_keeps_failing(url: str, blocking: sync.Node) -> None:
    @blocking.election("mailer")
    def lead(term: sync.Lease) -> None:
        raise RuntimeError(ERROR)

    assert_reported(url, blocking.id)

    blocking.close()
    status = run_in_shell("coordinator status --group test", url)
    assert "mailer failed" in status.stdout
    assert "check --group" not in status.stderr
