"""Leaders that handle each message once the test writes a line to their input."""

import asyncio
import sys
from urllib.parse import parse_qs, urlsplit

from coordinator_fleet import Node, sync

OPTIONS = {"group": "test", "ttl": 2, "drain_timeout": 600}
# The whole database shares a channel, so use the name of the test's schema.
CHANNEL = parse_qs(urlsplit(sys.argv[2]).query)["schema"][0]


def blocking(url):
    node = sync.Node(url, **OPTIONS)

    @node.election("orders")
    def lead(term):
        with term.until_drain(node.subscribe(CHANNEL, channel=True)) as orders:
            print("leading")
            for order in orders:
                print("handling", order.text)
                input()

    node.serve()


def asynchronous(url):
    node = Node(url, **OPTIONS)

    @node.election("orders")
    async def lead(term):
        async with term.until_drain(node.subscribe(CHANNEL, channel=True)) as orders:
            print("leading")
            async for order in orders:
                print("handling", order.text)
                input()  # Blocks the loop, so that a cancellation can't end the work first.

    asyncio.run(node.serve())


globals()[sys.argv[1]](sys.argv[2])
