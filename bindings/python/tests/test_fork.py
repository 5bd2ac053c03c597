"""A forked child never uses, releases or keeps alive its parent's leases."""

from collections.abc import Callable

import pytest

from support import PROMPTLY, STORES, Process, on


@on("postgres", "sqlite")
def test_killing_the_parent_hands_over_promptly_while_its_child_lives(blocking, program):
    parent = program("forks", "live_child")
    parent.expect("^forked")
    parent.popen.kill()
    with blocking.lock("a", timeout=PROMPTLY):
        parent.resume()
        parent.expect("^child alive")


@on("postgres", "sqlite", "redis", "mysql")
def test_inherited_objects_raise_and_release_nothing(blocking, program):
    parent = program("forks", "exiting_child")
    parent.expect("^child exited")
    with blocking.try_lock("a") as held:
        assert held is None
    parent.resume()
    assert parent.wait() == 0
    assert "Traceback" not in parent.output


@on("sqlite")
def test_a_child_can_restart_an_asyncio_node(program):
    assert program("forks", "asyncio_child").wait() == 0


@on(*STORES)
def test_a_child_closes_the_nodes_descriptors_and_keeps_the_users(program):
    assert program("forks", "user_descriptors").wait() == 0


@on(*STORES)
def test_children_of_a_busy_parent_start_their_own_nodes(program):
    assert program("forks", "busy_parent").wait() == 0


@pytest.mark.parametrize("api", ["blocking", "asyncio"])
def test_a_job_can_terminate_its_children(program: Callable[..., Process], api: str) -> None:
    parent = program("forks", f"{api}_job_with_children")
    parent.expect("^terminated")
    parent.popen.terminate()
    assert parent.wait() == 0
