"""A call that looks as if it takes a lock either does, or fails with the right call."""

import asyncio
import inspect
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager, nullcontext
from functools import partial
from operator import methodcaller
from typing import Any

import pytest

from coordinator_fleet import Invalid, Node, connect, sync
from coordinator_fleet.testing import Sandbox

CALLS = {
    "lock": lambda node: partial(node.lock, "a", timeout=0),
    "try_lock": lambda node: partial(node.try_lock, "a"),
    "semaphore": lambda node: partial(node.semaphore, "a", 2),
    "read_lock": lambda node: partial(node.read_lock, "a"),
    "write_lock": lambda node: partial(node.write_lock, "a"),
    "locks": lambda node: partial(node.locks, ["a"]),
    "election": lambda node: partial(node.election, "a"),
    "schedule": lambda node: partial(node.schedule, "@daily", name="a"),
    "schedules": lambda node: partial(node.schedules, "a", list),
}


@pytest.fixture(params=[connect, sync.Node], ids=["asyncio", "blocking"])
def either(request: pytest.FixtureRequest) -> Any:
    return request.param("memory:", group="test")


def is_free(node: sync.Node) -> bool:
    with node.try_lock("a") as held:
        return held is not None


@pytest.mark.parametrize("method", CALLS)
async def test_a_lock_or_decorator_cannot_be_tested_or_awaited(either: Any, method: str) -> None:
    right_call = rf"write `(async with |with |@)node\.{method}\("
    call = CALLS[method](either)
    # The interpreter rewrites code that runs often.
    for _ in range(20):
        with pytest.raises(TypeError, match=right_call):
            if call():
                pytest.fail("the block ran without the lock")
    with pytest.raises(TypeError, match=right_call):
        _ = not call()
    with pytest.warns(RuntimeWarning, match=right_call), pytest.raises(TypeError):
        await call()


@pytest.mark.parametrize("method", CALLS)
def test_a_stored_one_is_true_unless_it_resembles_an_outcome(either: Any, method: str) -> None:
    stored = CALLS[method](either)()
    with pytest.raises(TypeError) if method in ("try_lock", "election") else nullcontext():
        assert stored


def test_a_lock_can_be_optional(blocking: sync.Node) -> None:
    with blocking.lock("a") or nullcontext():
        assert not is_free(blocking)
    if lock := blocking.lock("a"):
        with lock or nullcontext():
            assert not is_free(blocking)


async def test_frameworks_can_tell_how_to_use_a_lock(node: Node, blocking: sync.Node) -> None:
    lock, blocking_lock = node.lock("a"), blocking.lock("a")
    assert not any(map(inspect.isawaitable, [lock, blocking_lock, node.election("a")]))
    assert not hasattr(lock, "__enter__") and not hasattr(blocking_lock, "__aenter__")
    assert inspect.iscoroutinefunction(lock.acquire)
    acquiring = lock.acquire()
    assert inspect.iscoroutine(acquiring)
    await (await acquiring).release()


def test_a_discarded_lock_or_decorator_warns(either: Any) -> None:
    with pytest.warns(RuntimeWarning, match="never used") as warned:
        either.lock("a")
        _ = either.try_lock("a") is None
        either.schedule("@daily", name="a")
    assert [it.filename for it in warned] == [__file__] * 3


def test_a_lock_that_was_not_needed_does_not_warn(either: Any, recwarn: Any) -> None:
    cache: dict[str, object] = {}
    for name in "aa":
        cache.setdefault(name, either.lock(name))
        _skipped = either.try_lock(name)
    assert not [it for it in recwarn if "never used" in str(it.message)]


async def test_the_wrong_with_statement_shows_the_right_one(node: Any, blocking: Any) -> None:
    errors = (TypeError, AttributeError)  # Python 3.10 raises the second.
    with pytest.warns(RuntimeWarning, match=r"write `async with node\.lock"), pytest.raises(errors):
        with node.lock("a"):
            pass
    with pytest.warns(RuntimeWarning, match=r"write `with node\.lock"), pytest.raises(errors):
        async with blocking.lock("a"):
            pass
    with pytest.warns(RuntimeWarning, match="leadership"), pytest.raises(errors):
        with blocking.election("a"):
            pass


def test_a_block_that_cannot_check_try_lock_runs_only_with_the_lock(blocking: sync.Node) -> None:
    stored = blocking.try_lock("a")
    with blocking.try_lock("a"):
        with pytest.raises(TypeError, match="`if held:`"), blocking.try_lock("a"):
            pytest.fail("the block ran without the lock")
        with pytest.raises(TypeError, match="`if held:`"), stored:
            pytest.fail("the block ran without the lock")
        assert not is_free(blocking)


async def test_an_async_block_that_cannot_check_try_lock_does_too(node: Node) -> None:
    async with node.try_lock("a"):
        # The interpreter rewrites code that runs often.
        for _ in range(20):
            with pytest.raises(TypeError, match="`if held:`"):
                async with node.try_lock("a"):
                    pytest.fail("the block ran without the lock")
            async with node.try_lock("a") as held:
                assert held is None


@pytest.mark.parametrize("statement", ["with node.try_lock('a'):", "if node.lock('a'):"])
def test_the_length_of_a_block_does_not_hide_a_mistake(blocking: sync.Node, statement: str) -> None:
    with blocking.lock("a"), pytest.raises(TypeError, match="as held"):
        exec(statement + "\n    print(node)" * 500, {"node": blocking})


def test_an_exit_stack_receives_the_outcome_of_try_lock(blocking: sync.Node) -> None:
    def attempts(stack: ExitStack) -> Iterator[object]:
        yield stack.enter_context(blocking.try_lock("a"))

    with blocking.lock("a"), ExitStack() as stack:
        assert not all(stack.enter_context(blocking.try_lock(name)) for name in "ba")
        assert list(attempts(stack)) == [None]
        outcomes: list[object] = []
        outcomes.extend(map(stack.enter_context, [blocking.try_lock("a")]))
        assert outcomes == [None]


async def test_an_async_exit_stack_does_too(node: Node) -> None:
    async with node.lock("a"), AsyncExitStack() as stack:
        attempts = (await stack.enter_async_context(node.try_lock(name)) for name in "aa")
        assert [held async for held in attempts] == [None, None]
        assert await asyncio.create_task(stack.enter_async_context(node.try_lock("a"))) is None


def test_a_wrapper_receives_the_outcome_of_try_lock(blocking: sync.Node) -> None:
    lock = blocking.try_lock("a")
    outcomes: list[object] = []

    def attempts() -> Iterator[object]:
        yield lock.__enter__()

    class Compiled:
        # Like Cython's functions, built-ins have no frames.
        __enter__ = staticmethod(partial(outcomes.extend, map(methodcaller("__enter__"), [lock])))
        __exit__ = lock.__exit__

    with blocking.lock("a"), Compiled():
        assert outcomes == [None]
        assert list(attempts()) == [None]


def test_a_lock_that_is_passed_on_can_be_tested_or_ignored(either: Any, recwarn: Any) -> None:
    def is_needed(lock: object, is_shared: bool) -> bool:
        return bool(is_shared and lock)

    for first, second in [(1, 1), (1, 2)]:
        assert is_needed(either.lock("a"), first is second) == (first == second)
    # The built-ins create, test and discard the locks.
    if not all(map(either.lock, "ab")):
        pytest.fail("a lock is true")
    locks: list[object] = []
    locks.extend(map(either.lock, "ab"))
    locks.clear()
    assert not [it for it in recwarn if "never used" in str(it.message)]


@pytest.mark.filterwarnings("ignore:coroutine 'Lock.acquire' was never awaited")
async def test_acquire_must_be_awaited(node: Any) -> None:
    with pytest.raises(TypeError, match=r"await lock\.acquire"):
        if node.lock("a").acquire():
            pytest.fail("the block ran without the lock")
    with pytest.raises(TypeError, match=r"await lock\.acquire"):
        bool(node.try_lock("a").acquire())
    with pytest.raises(TypeError, match=r"await lock\.acquire"):
        all(node.try_lock(name).acquire() for name in "ab")
    with pytest.raises(TypeError, match=r"await lock\.acquire"):
        bool(await asyncio.to_thread(node.try_lock("a").acquire))
    with pytest.raises(TypeError, match=r"await lock\.acquire"):
        async with node.lock("a").acquire():
            pass
    held = await asyncio.create_task(node.lock("a").acquire())
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(node.lock("a").acquire(), 0.01)
    await held.release()


def test_a_lock_that_a_lookup_created_can_be_tested(blocking: sync.Node) -> None:
    locks = defaultdict(partial(blocking.lock, "a"))
    if locks[1]:
        with locks[1]:
            assert not is_free(blocking)


def test_a_lock_releases_only_what_this_thread_acquired(blocking: sync.Node) -> None:
    lock = blocking.lock("a")
    lock.acquire()
    with ThreadPoolExecutor() as pool, pytest.raises(Invalid, match=r"`held\.release"):
        pool.submit(lock.release).result()
    assert not is_free(blocking)
    lock.release()
    assert is_free(blocking)


async def test_a_lock_releases_only_what_this_task_acquired(
    node: Node, blocking: sync.Node
) -> None:
    lock = node.lock("a")
    await lock.acquire()
    with pytest.raises(Invalid, match=r"`await held\.release"):
        await asyncio.create_task(lock.release())
    assert not is_free(blocking)
    await lock.release()
    assert is_free(blocking)


async def test_an_acquired_lease_is_a_context_manager(
    node: Node, blocking: sync.Node, caplog: pytest.LogCaptureFixture
) -> None:
    with blocking.lock("a").acquire():
        assert not is_free(blocking)
    async with await node.lock("a", timeout=0).acquire():
        assert not is_free(blocking)
    assert is_free(blocking) and "discarded" not in caplog.text


def test_a_discarded_lease_is_reported_and_kept(
    blocking: sync.Node, caplog: pytest.LogCaptureFixture
) -> None:
    blocking.try_lock("a").acquire()
    assert "`acquire()` was discarded" in caplog.text
    assert not is_free(blocking)
    [leaked] = blocking._connected().leases.values()
    leaked.release()


@pytest.mark.parametrize(
    ("message", "call"),
    [
        ("try_lock", lambda node: node.lock("a").acquire(blocking=False)),
        ("try_lock", lambda node: node.lock("a").acquire(False)),
        ("timeout=seconds", lambda node: node.lock("a", blocking_timeout=5)),
        ("renews", lambda node: node.lock("a").extend(5)),
        ("held.check", lambda node: node.lock("a").owned()),
        ("as held", lambda node: node.lock("a").token),
    ],
)
def test_redis_py_habits_are_explained(either: Any, message: str, call: Callable[..., Any]) -> None:
    with pytest.raises((TypeError, AttributeError), match=message):
        call(either)


def test_a_lock_above_a_declaration_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    node = sync.Node("memory:", group="test")

    @node.lock("a")
    @node.schedule("@daily", name="job")
    def job(_: sync.Run) -> None: ...

    assert "below the decorator" in caplog.text


def test_a_hidden_generator_does_not_escape_its_lock(blocking: sync.Node) -> None:
    @blocking.lock("a")
    @contextmanager
    def transaction() -> Iterator[None]:
        yield

    with pytest.raises(TypeError, match="`with` block inside"), transaction():
        pytest.fail("the block ran without the lock")
    assert list(blocking.lock("a")(lambda: (row for row in [1]))()) == [1]


async def test_work_that_was_returned_instead_of_run_is_an_error(coordinator: Sandbox) -> None:
    node, blocking = connect("memory:", group="test"), sync.Node("memory:", group="test")

    async def forgetful(_: object = None) -> object:
        return asyncio.sleep(0)

    async def steps() -> AsyncIterator[None]:
        yield

    with pytest.raises(TypeError, match="`await` it"):
        await node.lock("a")(forgetful)()
    with pytest.raises(TypeError, match="`await` it"):
        async with node.lock("a") as held:
            await held.to_thread(forgetful)
    node.schedule("@daily", name="coroutine")(forgetful)
    with pytest.raises(TypeError, match="`await` it"):
        await coordinator.run_schedule("coroutine")
    blocking.schedule("@daily", name="generator")(lambda _: steps())
    with pytest.raises(TypeError, match="returned a generator"):
        coordinator.run_schedule("generator")
