// Calls that 0.1.6 added. Most of them depend on type inference, and together they pass every new
// option.
import { equal, rejects } from 'node:assert/strict'

import { InvalidError } from 'coordinator-fleet'
import type { Batch, Gap, Message, Node, Shard } from 'coordinator-fleet'
import { testNode } from 'coordinator-fleet/testing'

declare const exact: unique symbol
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
interface Exactly<Actual, Expected> {
  [exact]: [Actual, Expected]
}

/** `infers(value).as<T>()` compiles only if the value's type is exactly `T`. */
function infers<A>(_value: A) {
  return { as<E>(this: Same<A, E> extends true ? unknown : Exactly<A, E>) {} }
}

async function severalTopics(node: Node) {
  const messages = await node.subscribe(['news', 'weather'] as const)
  await node.publish('weather', 'rain')
  for await (const message of messages) {
    equal(message.topic, 'weather')
    break
  }
}

async function consume(shard: Shard) {
  for await (const message of shard.consume('orders')) {
    infers(message).as<Message | Gap>()
    equal(message.topic, 'orders')
    break
  }
}

async function batches(shard: Shard) {
  const options = { key: 'account', column: 'seq', limit: 10, idleTimeout: 5000 }
  for await (const batch of shard.batches('events', options)) {
    infers(batch).as<Batch>()
    // The result is that of the work, whether or not the work is async.
    const query = async (_sql: string) => ({ rows: [] })
    infers(await batch.claimIn(query, ids => ids)).as<bigint[]>()
    infers(await batch.claimIn(query, async ids => ids.length)).as<number>()
  }
}

async function main() {
  await using node = await testNode({ durable: true })
  await severalTopics(node)
  await node.publish('orders', 'first')
  await new Promise<void>((resolve, reject) => {
    node.shards('shipping', { count: 1, reshardInterval: 2000 }, async shard => {
      const calls = async () => {
        await consume(shard)
        // The memory store has no tables.
        await rejects(batches(shard), InvalidError)
        await rejects(async () => shard.batches('events', { expression: 'id' }).next(), InvalidError)
      }
      await calls().then(resolve, reject)
      await shard.waitForDrain()
    })
  })
}

main().then(() => console.log('done'))
