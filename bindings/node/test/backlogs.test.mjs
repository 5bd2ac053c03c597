// U33: a backlog is fetched in batches under a lease, but each message starts on its own.
import assert from 'node:assert/strict'

import { loseLease } from 'coordinator-fleet/testing'

import { block, firstResult, next, test } from './support/harness.mjs'

/** More than two batches. */
const COUNT = 300
const LOST = { code: 'COORDINATOR_LEASE_LOST' }
const LOOPS = {
  untilDrain: async (node, shard) =>
    shard.untilDrain(await node.subscribe('orders', { start: 'oldest' })),
  consume: (_, shard) => shard.consume('orders', { saveEvery: 3_600_000 }),
}

const numbers = last => Array.from({ length: last + 1 }, (_, i) => i)
const durable = t => t.connect({ url: `${t.url}?durable=true` })
const onShard = (node, work) => firstResult(run => node.shards('shipping', { count: 1 }, run), work)

async function withBacklog(t) {
  const node = await durable(t)
  await Promise.all(numbers(COUNT).map(number => node.publish('orders', String(number))))
  return node
}

/** Runs one loop, whose handler never awaits. `ended` settles as the loop does. */
function read(node, loop, handle) {
  const seen = []
  let service
  const ended = firstResult(
    run => (service = node.shards('shipping', { count: 1 }, run)),
    async shard => {
      for await (const { text } of await LOOPS[loop](node, shard)) {
        seen.push(Number(text))
        handle(Number(text), service, shard)
      }
    },
  )
  return { seen, ended }
}

async function resumesAt(t, node) {
  await node.close()
  return onShard(await durable(t), async shard => {
    for await (const { text } of shard.consume('orders')) return Number(text)
  })
}

for (const loop of Object.keys(LOOPS)) {
  for (const last of [2, 127, COUNT - 1]) {
    test(`a drain of ${loop} finishes only the current message, number ${last}`, async t => {
      const node = await withBacklog(t)
      const { seen, ended } = read(node, loop, (number, service) => {
        // This returns before the node's thread has seen the request.
        if (number === last) void service.stop({ drain: true })
      })
      await ended
      assert.deepEqual(seen, numbers(last))
      if (loop === 'consume') assert.equal(await resumesAt(t, node), last + 1)
    })
  }

  test(`a close finishes only the current message of ${loop}`, async t => {
    const node = await withBacklog(t)
    const { seen, ended } = read(node, loop, number => {
      if (number === 2) void node.close()
    })
    await ended
    assert.deepEqual(seen, numbers(2))
  })

  test(`a loss starts no other message of ${loop}`, async t => {
    const node = await withBacklog(t)
    const { seen, ended } = read(node, loop, number => number === 2 && loseLease(node, 'shipping'))
    await assert.rejects(ended, LOST)
    assert.deepEqual(seen, numbers(2))
  })

  test(`a loss that the event loop has not seen starts no other message of ${loop}`, async t => {
    const node = await withBacklog(t)
    const { seen, ended } = read(node, loop, (number, service, shard) => {
      if (number !== 2) return
      void service.stop()
      while (shard.trustLeft > 0);
    })
    await assert.rejects(ended, LOST)
    assert.deepEqual(seen, numbers(2))
  })

  test(`a handler of ${loop} that never awaits does not delay SIGTERM`, async t => {
    const node = await withBacklog(t)
    const { seen, ended } = read(node, loop, (number, service) => {
      if (number === 0) {
        process.once('SIGTERM', () => service.stop({ drain: true }))
        process.kill(process.pid, 'SIGTERM')
      }
      block(10)
    })
    await ended
    // The node's answer can already be queued for the event loop when the signal is read.
    assert.ok(seen.length <= 2, `handled ${seen.length}`)
  })
}

for (const failing of [1, 127, 128, 200]) {
  test(`a failure of message ${failing} saves neither it nor the unread ones`, async t => {
    const node = await withBacklog(t)
    const { seen, ended } = read(node, 'consume', number => assert.notEqual(number, failing))
    await assert.rejects(ended, assert.AssertionError)
    assert.deepEqual(seen, numbers(failing))
    assert.equal(await resumesAt(t, node), failing)
  })
}

test('a save in the middle of a batch has the last handled message', async t => {
  const node = await withBacklog(t)
  const cursors = []
  const saved = {}
  await onShard(node, async shard => {
    for await (const { cursor } of LOOPS.consume(node, shard)) {
      const number = cursors.push(cursor) - 1
      // A load saves the deferred position first, as the timer would.
      if ([3, 128, 200].includes(number)) saved[number] = cursors.indexOf(await shard.load())
      if (number === 200) break
    }
  })
  assert.deepEqual(saved, { 3: 2, 128: 127, 200: 199 })
})

test('unread messages stay for the next loop', async t => {
  const node = await withBacklog(t)
  await node.lock('orders', async held => {
    const orders = await LOOPS.untilDrain(node, held)
    const seen = []
    // Unlike `break`, this leaves the stream open.
    await next(orders, ({ text }) => seen.push(Number(text)) === 3)
    for await (const { text } of orders) if (seen.push(Number(text)) > COUNT) break
    assert.deepEqual(seen, numbers(COUNT))
  })
})

test('concurrent reads each get their own message', async t => {
  const node = await withBacklog(t)
  await node.lock('orders', async held => {
    const orders = await LOOPS.untilDrain(node, held)
    const messages = await Promise.all(numbers(COUNT).map(() => next(orders)))
    assert.deepEqual(
      messages.map(it => Number(it.text)),
      numbers(COUNT),
    )
  })
})
