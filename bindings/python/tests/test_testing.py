"""The helpers for users' tests."""

import asyncio
from datetime import datetime, timezone

import pytest

from coordinator_fleet import Invalid, LeaseLost, connect, sync
from coordinator_fleet.testing import Sandbox
from support import block_until

# Outside a sandbox, this URL is an error.
node = sync.Node("production:", group="billing")
async_node = connect("production:", group="billing")


@node.schedule("0 3 * * *", name="nightly")
def nightly(run):
    with node.lock("nightly", timeout=0):
        run.fence(object())
    return 1 / run.due.hour


@async_node.schedule("0 3 * * *", name="async")
async def async_nightly(run):
    await run.fence(object())
    return run.service


def test_a_schedule_runs_now_and_raises_its_errors(coordinator):
    at = datetime(2030, 1, 1, 2, tzinfo=timezone.utc)
    assert coordinator.run_schedule("nightly", due=at) == 0.5
    with pytest.raises(ZeroDivisionError):
        coordinator.run_schedule("nightly", due=at.replace(hour=0))
    with pytest.raises(Invalid, match="import the module"):
        coordinator.run_schedule("unknown")


async def test_an_async_schedule_runs_now(coordinator):
    assert await coordinator.run_schedule("async") == "schedule/async"


def test_a_lost_lock_fails_its_next_check(coordinator):
    with pytest.raises(LeaseLost, match="superseded"), node.lock("export") as held:
        coordinator.lose_lease("export")
        held.check()
        pytest.fail("the lease is still valid")
    with pytest.raises(Invalid, match="no node holds"):
        coordinator.lose_lease("export")


async def test_a_lost_lock_cancels_its_task_at_the_next_await(coordinator):
    with pytest.raises(LeaseLost):
        async with async_node.lock("export"):
            coordinator.lose_lease("export")
            await asyncio.sleep(0)
            pytest.fail("the task is still running")


def test_each_sandbox_has_its_own_store():
    for _ in range(2):
        with Sandbox():
            assert node.try_lock("never released").acquire()
    with pytest.raises(Invalid, match="unsupported store"):
        node.members()


def test_running_services_pause_during_a_sandbox(blocking):
    leader = blocking.leadership("leader")
    block_until(lambda: leader)
    with Sandbox():
        assert not leader
        blocking.start()
        block_until(lambda: leader)
    block_until(lambda: leader)
