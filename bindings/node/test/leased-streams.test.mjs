// Subscriptions and watches that last only as long as a lease.
import assert from 'node:assert/strict'

import { loseLease } from 'coordinator-fleet/testing'

import { block, gate, next, SHORT_TTL, test, unique, until } from './support/harness.mjs'
import * as stores from './support/stores.mjs'

const LOST = { code: 'COORDINATOR_LEASE_LOST' }
const STREAMS = {
  subscription: node => node.subscribe('orders'),
  'member watch': node => node.watchMembers(),
  'leader watch': node => node.watchLeader('other', { initial: true }),
}

for (const [name, open] of Object.entries(STREAMS)) {
  test(`a drain ends a ${name}`, async t => {
    const node = await t.connect()
    const received = gate()
    const ended = gate()
    const service = node.election('orders', async term => {
      const stream = term.untilDrain(await open(node))
      await node.publish('orders', 'first')
      for await (const item of stream) received.resolve(item)
      ended.resolve(term.trustLeft)
    })
    await received
    await service.stop({ drain: true })
    assert.ok((await ended) > 0)
  })
}

test('a drain skips the backlog, and leaves other subscriptions open', async t => {
  const node = await t.connect()
  const plain = await node.subscribe('orders')
  await node.lock('orders', async held => {
    const orders = held.untilDrain(await node.subscribe('orders'))
    await Promise.all(['1', '2', '3'].map(text => node.publish('orders', text)))
    await next(plain, it => it.text === '2')
    assert.equal((await next(orders)).text, '1')
    void node.close()
    await held.waitForDrain()
    assert.equal((await orders.next()).done, true)
    assert.equal((await next(plain)).text, '3')
  })
})

test('a drain skips the items that were fetched before the stream was tied', async t => {
  const node = await t.connect()
  const orders = await node.subscribe('orders')
  const witness = await node.subscribe('orders')
  await Promise.all(['1', '2', '3'].map(text => node.publish('orders', text)))
  await next(witness, it => it.text === '3')
  assert.equal((await orders.next()).value.text, '1')
  await node.lock('orders', async held => {
    held.untilDrain(orders)
    void node.close()
    await held.waitForDrain()
    assert.equal((await orders.next()).done, true)
  })
})

test('a message that was fetched before a loss is not returned', async t => {
  const node = await t.connect()
  const held = await node.lock('orders')
  const orders = held.untilDrain(await node.subscribe('orders'))
  const reading = orders.next()
  await node.publish('other', 'lets the read start')
  const publishing = node.publish('orders', 'late')
  block(100) // The native thread queues the message meanwhile.
  loseLease(node, 'orders')
  await assert.rejects(reading, LOST)
  await publishing
  await assert.rejects(held.release(), LOST)
})

test('only an unused stream of the same node is accepted', async t => {
  const node = await t.connect()
  const other = await t.connect()
  await node.lock('orders', async held => {
    const closed = node.watchMembers()
    closed.close()
    assert.throws(() => held.untilDrain(closed), /open a new one/)
    const tied = held.untilDrain(node.watchMembers())
    assert.throws(() => held.untilDrain(tied), /open a new one/)
    assert.throws(() => held.untilDrain(other.watchMembers()), /from this lease's node/)
    const subscribing = node.subscribe('orders')
    assert.throws(() => held.untilDrain(subscribing), /await node.subscribe/)
    await subscribing
  })
})

test('a frozen leader drops its backlog, and SIGTERM ends the loop', stores.POSTGRES, async t => {
  await stores.usePostgres(t)
  const channel = unique()
  const source = `
    import { connect } from 'coordinator-fleet'
    const options = { group: 'test', ttl: ${SHORT_TTL}, drainTimeout: 600_000 }
    const node = await connect(process.env.DATABASE_URL, options)
    process.once('SIGTERM', () => node.close())
    node.election('orders', async term => {
      const orders = term.untilDrain(await node.subscribe('${channel}', { channel: true }))
      console.log('leading')
      for await (const order of orders) {
        console.log('handling', order.text)
        process.kill(process.pid, 'SIGSTOP')
      }
    })`
  const old = t.eval(source)
  await old.printed(/leading/)
  const successor = t.eval(source)
  const client = await stores.postgresClient(t)
  await client.query([...'abc'].map(text => `notify ${channel}, '${text}'`).join(';'))
  await successor.printed(/leading/)
  old.kill('SIGCONT')
  successor.kill('SIGTERM')
  assert.equal(await successor.exited, 0)
  await until(() => old.lines.length >= 3)
  assert.deepEqual(old.lines, ['leading', 'handling a', 'leading'])
  assert.deepEqual(successor.lines, ['leading'])
})
