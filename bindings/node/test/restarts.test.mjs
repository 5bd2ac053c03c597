// How soon failed shards and items restart. With a growing backoff, each test would take minutes.
import assert from 'node:assert/strict'

import { test, unique, until } from './support/harness.mjs'

const FAILURES = 30

test('a consumer whose retries work keeps its pace', async t => {
  const node = await t.connect({ url: `memory:${unique()}?durable=true` })
  const orders = Array.from({ length: FAILURES }, (_, number) => String(number))
  for (const order of orders) await node.publish('orders', order)
  const failed = new Set()
  const handled = []
  node.shards('orders', { count: 1 }, async shard => {
    for await (const { text } of shard.consume('orders')) {
      if (!failed.has(text)) {
        failed.add(text)
        throw new Error('no disk')
      }
      handled.push(text)
    }
  })
  await until(() => handled.length >= FAILURES)
  assert.deepEqual(handled, orders)
})

test('restartAtMost limits the backoff', async t => {
  const node = await t.connect()
  for (const declare of [
    (options, work) => node.shards('shards', { count: 1, ...options }, work),
    (options, work) => node.denseShards('dense', options, work),
    (options, work) => node.items('items', ['acme'], options, work),
  ]) {
    let attempts = 0
    const work = async lease => {
      if (++attempts <= FAILURES) throw new Error('no disk')
      await lease.waitForDrain()
    }
    await assert.rejects(
      async () => declare({ restartAtMost: 0 }, work).done,
      /restartAtMost must be greater than zero/,
    )
    declare({ restartAtMost: 10 }, work)
    await until(() => attempts > FAILURES)
  }
})
