// A shard's topic consumer. The Rust tests cover the protocol itself.
import assert from 'node:assert/strict'
import { exec } from 'node:child_process'
import { dirname } from 'node:path'
import { promisify } from 'node:util'

import { loseLease } from 'coordinator-fleet/testing'

import { firstResult, gate, next, setting, test, until } from './support/harness.mjs'
import { REDIS, useRedis } from './support/stores.mjs'

const HOUR = 3_600_000

const durable = t => t.connect({ url: `${t.url}?durable=true` })
const onShard = (node, work, count = 1) =>
  firstResult(run => node.shards('shipping', { count }, run), work)
const publish = (node, ...texts) => Promise.all(texts.map(text => node.publish('orders', text)))

async function first(shard) {
  for await (const message of shard.consume('orders')) return message.text
}

test('a publisher with the default URL reaches a consumer that is down', async t => {
  const node = await durable(t)
  const seen = []
  node.shards('shipping', { count: 1 }, async shard => {
    for await (const message of shard.consume('orders')) seen.push(message)
  })
  await publish(node, '1')
  await until(() => seen.length === 1)
  await node.close()

  await publish(await t.connect(), '2')
  const successor = await durable(t)
  await publish(successor, '3')
  assert.equal(await onShard(successor, first), '2')
})

test('a second loop repeats the message that ended the first', async t => {
  const node = await durable(t)
  await publish(node, '1', '2', '3')
  await onShard(node, async shard => {
    const orders = shard.consume('orders')
    await assert.rejects(async () => {
      for await (const { text } of orders) if (text === '2') throw new Error('failed')
    }, /failed/)
    const seen = []
    for await (const { text } of orders) if (seen.push(text) === 2) break
    assert.deepEqual(seen, ['2', '3'])
    assert.equal(await first(shard), '3')
  })
})

test('stopping the service saves the current message, and leaves the backlog', async t => {
  const node = await durable(t)
  await publish(node, '1', '2', '3')
  const handling = gate()
  const seen = []
  const service = node.shards('shipping', { count: 1 }, async shard => {
    for await (const message of shard.consume('orders')) {
      seen.push(message)
      handling.resolve()
      await shard.waitForDrain()
    }
  })
  await handling
  await service.stop({ drain: true })
  assert.equal(seen.length, 1)
  await onShard(await durable(t), async shard => {
    // A hand-written loop can resume from the same checkpoint.
    assert.equal(await shard.load(), seen[0].cursor)
    assert.equal(await first(shard), '2')
  })
})

test('saveEvery never skips the message that ended a loop', async t => {
  const node = await durable(t)
  await publish(node, '1', '2', '3', '4')
  await onShard(node, async shard => {
    const orders = shard.consume('orders', { saveEvery: HOUR })
    await assert.rejects(async () => {
      for await (const { text } of orders) if (text === '2') throw new Error('failed')
    }, /failed/)
    const seen = []
    for await (const { text } of orders) if (seen.push(text) === 2) break
    assert.deepEqual(seen, ['2', '3'])
    assert.equal(await first(shard), '3')
    assert.throws(() => shard.consume('orders', { saveEvery: -1 }), /saveEvery/)
  })
})

for (const ending of ['continue', 'break']) {
  test(`saveEvery repeats no handled message after a handoff and a ${ending}`, async t => {
    const node = await t.connect({ url: `${t.url}?durable=true`, metrics: true })
    await publish(node, '1', '2', '3', '4')
    const handling = gate()
    const service = node.shards('shipping', { count: 1 }, async shard => {
      for await (const { text } of shard.consume('orders', { saveEvery: HOUR })) {
        if (text !== '3') continue
        handling.resolve()
        await shard.waitForDrain()
        if (ending === 'break') break
      }
    })
    await handling
    // Only the start position has been saved.
    assert.match(await node.metrics(), /operation="save"\S* 1$/m)
    await service.stop({ drain: true })
    assert.equal(await onShard(await durable(t), first), ending === 'break' ? '3' : '4')
  })
}

test('the checkpoints of a hand-written loop are read', async t => {
  const node = await durable(t)
  await publish(node, '1', '2')
  await onShard(node, async shard => {
    await shard.save((await next(await node.subscribe('orders', { start: 'oldest' }))).cursor)
    assert.equal(await first(shard), '2')
    await shard.save(null)
    assert.equal(await first(shard), '1')
    await t.logged(/checkpoint is null/)
  })
})

test('a lost lease ends the loop without saving', async t => {
  const node = await durable(t)
  await publish(node, '1', '2')
  const events = []
  node.shards('shipping', { count: 1 }, async shard => {
    try {
      for await (const { text } of shard.consume('orders')) {
        if (events.push(text) === 1) loseLease(node, 'shipping')
      }
    } catch (error) {
      events.push(error.code)
      throw error
    }
  })
  await until(() => events.length >= 4)
  assert.deepEqual(events, ['1', 'COORDINATOR_LEASE_LOST', '1', '2'])
})

test('a bus that is not durable is invalid', async t => {
  const invalid = { code: 'COORDINATOR_INVALID', message: /`durable=true`/ }
  await assert.rejects(onShard(await t.connect(), first), invalid)
})

test('a keyspace with several shards is invalid', async t => {
  const invalid = { code: 'COORDINATOR_INVALID', message: /a count of 1/ }
  await assert.rejects(onShard(await durable(t), first, 2), invalid)
})

test('the logged command skips a message that always fails', REDIS, async t => {
  await useRedis(t)
  const url = `${t.url}&durable=true`
  const node = await t.connect({ url })
  const seen = []
  await publish(node, 'bad', '1')
  node.shards('shipping', { count: 1 }, async shard => {
    for await (const message of shard.consume('orders')) seen.push(JSON.parse(message.text))
  })
  const [, command] = /run `(.*)`/.exec(await t.logged(/of topic `orders` keeps failing/))
  const env = { PATH: dirname(setting('CLI')), COORDINATOR_URL: url }
  await promisify(exec)(command, { env })
  await until(() => seen.length > 0)
  assert.deepEqual(seen, [1])
  await assert.rejects(promisify(exec)(command, { env }), /its position has moved/)
})

test('a keyspace with a position refuses another topic', async t => {
  const node = await durable(t)
  await publish(node, '1', '2')
  await onShard(node, async shard => {
    for await (const { text } of shard.consume('orders')) if (text === '2') break
  })
  await node.close()

  const refunds = async shard => {
    for await (const message of shard.consume('refunds')) return message
  }
  await assert.rejects(onShard(await durable(t), refunds), /has positions in topic `orders`/)
})
