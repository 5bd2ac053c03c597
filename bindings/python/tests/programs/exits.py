"""Programs that exit, or wait for a signal, without closing their node."""

import asyncio
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from coordinator_fleet import CoordinatorError, connect, sync

URL = sys.argv[2]
blocking = sync.Node(URL, group="test", ttl=30, drain_timeout=60)
node = connect(URL, group="test", ttl=30, drain_timeout=60)
working = threading.Event()


def in_daemon(function):
    threading.Thread(target=function, daemon=True).start()
    working.wait()


async def start_async_work():
    @node.election("async")
    async def lead(term):
        async for _ in term.every(0.001):
            await node.publish("topic", "")

    await node
    await anext(node.subscribe("topic"))
    working.set()


def finished_loop():
    asyncio.run(start_async_work())


def closed_loop():
    loop = asyncio.new_event_loop()
    loop.run_until_complete(start_async_work())
    loop.close()


def daemon_loop():
    async def main():
        await start_async_work()
        await asyncio.Event().wait()

    in_daemon(lambda: asyncio.run(main()))


def service_threads():
    @blocking.election("blocking")
    def lead(term):
        for _ in term.every(0.001):
            working.set()
            blocking.publish("topic", "")

    blocking.start()
    working.wait()


def reconnecting_daemon():
    def churn():
        while True:
            with suppress(CoordinatorError, RuntimeError), blocking, blocking.lock("a"):
                working.set()

    in_daemon(churn)


def many_exits():
    """Fork before any node starts, which saves the startup time but still finalizes each child."""
    for scenario in [
        finished_loop,
        closed_loop,
        daemon_loop,
        service_threads,
        reconnecting_daemon,
    ] * 40:
        if not os.fork():
            scenario()
            return
        print("exit status", os.wait()[1])


def daemon_holder():
    @blocking.lock("a")
    def hold():
        working.set()
        threading.Event().wait()

    in_daemon(hold)


def closed_loop_holder():
    async def hold():
        async with node, node.lock("a"):
            loop.stop()
            await asyncio.Event().wait()

    loop = asyncio.new_event_loop()
    task = loop.create_task(hold())
    loop.run_forever()
    loop.close()
    assert not task.done()


def waiter():
    try:
        print("waiting", blocking.id)
        with blocking.lock("a"):
            pass
    except KeyboardInterrupt:
        print("interrupted")
    input()


def slow_cleanup(held):
    print("cleaning up")
    input()
    print("finished with token", held.token)


def lead_with_lock(term):
    with blocking.lock("a") as held:
        print("working")
        working.set()
        term.wait_for_drain()
        slow_cleanup(held)


def exit_blocking():
    blocking.election("leader")(lead_with_lock)
    blocking.start()
    working.wait()


def serve_blocking():
    blocking.election("leader")(lead_with_lock)
    blocking.serve()


def sigterm_in_another_thread():
    @blocking.schedule("@every 1s", name="job")
    def job(run):
        if not working.is_set():
            working.set()
            signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

    blocking.serve()


def serve_asyncio():
    @node.election("leader")
    async def lead(term):
        async with node.lock("a") as held:
            try:
                print("working")
                await term.wait_for_drain()
            finally:
                await asyncio.to_thread(slow_cleanup, held)

    asyncio.run(node.serve())


def executor_at_exit():
    @blocking.election("leader")
    def lead(term):
        working.set()
        term.wait_for_drain()
        with ThreadPoolExecutor() as pool:
            print(pool.submit(str, "the executor worked").result())

    blocking.start()
    working.wait()


def program_in_another_thread():
    def main():
        threading.main_thread().join()
        working.clear()
        working.wait()
        print("the service outlived the main thread")

    blocking.schedule("@every 1s", name="job")(lambda run: working.set())
    blocking.start()
    threading.Thread(target=main).start()


def program_in_an_executor():
    def main():
        for _ in range(2):
            working.clear()
            working.wait()
        print("the service outlived the main thread")

    blocking.schedule("@every 1s", name="job")(lambda run: working.set())
    blocking.start()
    ThreadPoolExecutor().submit(main)
    working.wait()


def stuck_at_exit():
    stuck = sync.Node(URL, group="test", drain_timeout=0.1)
    stuck.schedule("@every 1s", name="job")(lambda run: working.set() or threading.Event().wait())
    stuck.start()
    working.wait()


globals()[sys.argv[1]]()
