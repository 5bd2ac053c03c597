"""Programs that fork while a node is running."""

import asyncio
import ctypes
import gc
import multiprocessing
import os
import signal
import sys
import threading
import traceback
import warnings
from contextlib import suppress
from functools import partial

from coordinator_fleet import Forked, Lease, connect, sync

warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
URL = sys.argv[2]
node = sync.Node(URL, group="test", ttl=30)


def in_child(function):
    if pid := os.fork():
        assert os.waitpid(pid, 0)[1] == 0
        return
    try:
        function()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def assert_forked(function):
    with suppress(Forked):
        function()
        raise AssertionError(f"{function} worked in the child")


def descriptors():
    return {fd for fd in range(256) if os.path.lexists(f"/proc/self/fd/{fd}")}


def live_child():
    with node.lock("a"):
        if os.fork():
            threading.Event().wait()
        print("forked")
        input()
        print("child alive")
        os._exit(0)


def exiting_child():
    with node, node.lock("a") as held, node.subscribe("topic") as messages:
        if not os.fork():
            for function in (held.check, held.wait_for_drain, messages.get):
                assert_forked(function)
            sys.exit()
        assert os.wait()[1] == 0
        node.publish("topic", "child exited")
        print(messages.get().text)
        input()


def asyncio_child():
    node = connect(URL, group="test")

    async def child():
        assert_forked(node.members)
        async with node, node.try_lock("a") as held:
            assert held is None

    async def parent():
        async with node, node.lock("a"):
            in_child(lambda: asyncio.run(child()))

    asyncio.run(parent())


def user_descriptors():
    # The user's files reuse the numbers that an earlier node had.
    with node, node.lock("a"):
        pass
    files = {os.open(os.devnull, os.O_RDONLY) for _ in range(30)}
    before = descriptors()

    def child():
        assert files <= descriptors()
        assert len(descriptors() - before) <= 2, "only the wakeup sockets may remain"
        # These reuse the numbers that the fork just closed.
        files.update(os.open(os.devnull, os.O_RDONLY) for _ in range(30))
        with node, node.lock("b"):
            gc.collect()
            in_child(lambda: [os.fstat(fd) for fd in files])

    with node, node.lock("a"):
        in_child(child)


def busy_parent():
    done, parent_id = threading.Event(), node.id

    def churn():
        while not done.is_set():
            with node.lock("busy"):
                node.publish("topic", "")

    def reconnect():
        while not done.is_set():
            # One group would exceed SQLite's member limit, which counts those that have left.
            sync.Node(URL, group=os.urandom(8).hex()).start().close()

    def child():
        with node.lock("child", timeout=60):
            # Each process has its own memory store, which generates the same names.
            assert node.id != parent_id or URL.startswith("memory:")
        node.close()

    threads = [threading.Thread(target=it, daemon=True) for it in (churn, churn, reconnect)]
    for thread in threads:
        thread.start()
    with node.lock("parent"):
        for _ in range(int(os.environ.get("COORDINATOR_TEST_FORKS", 10))):
            in_child(child)
    assert all(thread.is_alive() for thread in threads)
    done.set()
    for thread in threads:
        thread.join()


def terminate_children() -> None:
    context = multiprocessing.get_context("fork")

    def hang(ready: int) -> None:
        # No Python code runs between the report and the deadlock, which ignores handled signals.
        libc, mutex = ctypes.CDLL(None), ctypes.create_string_buffer(128)
        lock = partial(libc.pthread_mutex_lock, mutex)
        list(map(partial.__call__, [lock, partial(libc.write, ready, b"x", 1), lock]))

    for waits in [True] + [False] * 10:
        reader, writer = os.pipe()
        child = context.Process(target=hang, args=[writer])
        child.start()
        if waits:
            os.read(reader, 1)
        child.terminate()
        child.join()
        assert child.exitcode == -signal.SIGTERM
    assert signal.SIGTERM not in signal.pthread_sigmask(signal.SIG_BLOCK, [])
    print("terminated")


def blocking_job_with_children() -> None:
    node.election("leader")(lambda term: terminate_children() or term.wait_for_drain())
    node.serve()


def asyncio_job_with_children() -> None:
    node = connect(URL, group="test")

    @node.election("leader")
    async def lead(term: Lease) -> None:
        terminate_children()
        await term.wait_for_drain()

    asyncio.run(node.serve())


globals()[sys.argv[1]]()
