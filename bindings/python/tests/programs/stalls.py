"""Programs that block the GIL or the event loop until they receive a line of input."""

import asyncio
import ctypes
import logging
import os
import sys

from coordinator_fleet import LeaseLost, connect, sync

URL = sys.argv[2]


def block_gil():
    print("blocked")
    # Unlike CDLL, PyDLL keeps the GIL during the call.
    ctypes.PyDLL(None).getchar()


def busy():
    # Renewals must not need the GIL even to log.
    logging.basicConfig(level=logging.DEBUG, filename=os.devnull)
    node = connect(URL, group="test", ttl=3)

    @node.election("leader")
    async def lead(term):
        with sync.Node(URL, group="test", ttl=3).lock("a"):
            block_gil()
        term.check()
        print("kept")
        node.drain()

    asyncio.run(node.serve())


def hung():
    node, running = connect(URL, group="test", ttl=3, stall_limit=2), set()

    @node.election("leader")
    @node.shards("orders", count=1)
    @node.schedule("@every 1s", name="job")
    async def work(lease):
        running.add(lease)
        try:
            await asyncio.Event().wait()
        finally:
            running.remove(lease)

    async def until(condition):
        while not condition():
            await asyncio.sleep(0.01)

    async def main():
        await node
        await until(lambda: len(running) == 3)
        old = set(running)
        try:
            async with node.lock("a"):
                print("blocked")
                input()
        except LeaseLost:
            await until(lambda: not running & old)
            print("canceled")
        await until(lambda: len(running) == 3)
        print("recovered")

    asyncio.run(main())


globals()[sys.argv[1]]()
