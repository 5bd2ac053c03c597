import asyncio
import coordinator_fleet

node = coordinator_fleet.connect("sqlite:fleet.db", group="billing")

@node.shards("orders", count=4)
async def project(shard):
    position = await shard.load(default=0)
    async for _ in shard.every(1):  # ends when the shard should move
        position += 1
        print("shard", shard.id, "at", position)
        await shard.save(position)  # any JSON value

asyncio.run(node.serve())
