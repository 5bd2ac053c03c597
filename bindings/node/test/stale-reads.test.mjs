// Plain subscriptions and watches, read by a callback that has lost its lease.
import assert from 'node:assert/strict'

import { loseLease } from 'coordinator-fleet/testing'

import { gate, next, test } from './support/harness.mjs'

const LOST = { code: 'COORDINATOR_LEASE_LOST' }
const CALLBACKS = {
  election: (node, work) => node.election('work', work),
  schedule: (node, work) => node.schedule('@every 1s', { name: 'work' }, work),
  shard: (node, work) => node.shards('work', { count: 1 }, work),
  item: (node, work) => node.items('work', ['only'], work),
  lock: (node, work) => void assert.rejects(node.lock('work', work), LOST),
}

/** Returns a subscription that has all of these messages waiting. */
async function backlog(node, ...texts) {
  const orders = await node.subscribe('orders')
  const witness = await node.subscribe('orders')
  await Promise.all(texts.map(text => node.publish('orders', text)))
  await next(witness, it => it.text === texts.at(-1))
  witness.close()
  return orders
}

/** Returns the next message's text, or the error's code. */
const read = stream =>
  stream.next().then(
    it => it.value?.text,
    error => error.code,
  )

for (const [name, start] of Object.entries(CALLBACKS)) {
  test(`a stale ${name} callback gets no message, and the subscription keeps it`, async t => {
    const node = await t.connect()
    const orders = await backlog(node, '1', '2')
    const results = gate()
    let calls = 0
    start(node, async () => {
      if (calls++ > 0) return
      const first = await read(orders)
      loseLease(node, 'work')
      results.resolve([first, await read(orders)])
    })
    assert.deepEqual(await results, ['1', LOST.code])
    assert.equal(await read(orders), '2')
  })
}

test('a loss ends an idle loop, and the member leads again', { timeout: 30_000 }, async t => {
  const node = await t.connect()
  const terms = [gate(), gate()]
  let calls = 0
  node.election('work', async term => {
    const started = terms[calls++]
    for await (const members of node.watchMembers()) {
      started.resolve([term.token, members.length])
      if (calls > 1) return
    }
  })
  const [first] = await terms[0]
  await node.publish('other', 'lets the next read start')
  loseLease(node, 'work')
  assert.ok((await terms[1])[0] > first)
})

test("an outer loss stops an inner lock's reads, even from another node", async t => {
  const node = await t.connect()
  const other = await t.connect()
  const orders = await backlog(other, '1')
  let result
  const locked = node.lock('work', () =>
    other.lock('inner', async inner => {
      loseLease(node, 'work')
      result = await read(inner.untilDrain(orders))
    }),
  )
  await assert.rejects(locked, LOST)
  assert.equal(result, LOST.code)
})

test('a cache that a stale callback started resumes when the callback returns', async t => {
  const node = await t.connect()
  const events = []
  let cache
  const locked = node.lock('work', async () => {
    const orders = await node.subscribe('orders')
    cache = read(orders).then(text => events.push(text))
    loseLease(node, 'work')
    await node.publish('orders', '1')
    await node.publish('orders', '2')
    events.push('returned')
  })
  await assert.rejects(locked, LOST)
  await cache
  assert.deepEqual(events, ['returned', '1'])
})

test('code outside a stale callback, and a service that it declared, keep reading', async t => {
  const node = await t.connect()
  const lost = gate()
  const served = gate()
  const finished = gate()
  const locked = node.lock('work', async () => {
    const orders = await backlog(node, '1', '2')
    loseLease(node, 'work')
    node.election('inner', async () => served.resolve(await read(orders)))
    lost.resolve(orders)
    await finished
  })
  const results = [await served, await read(await lost)]
  finished.resolve()
  await assert.rejects(locked, LOST)
  assert.deepEqual(results, ['1', '2'])
})

test('a callback that releases its own lock keeps reading', async t => {
  const node = await t.connect()
  const orders = await backlog(node, '1')
  const text = await node.lock('work', async held => {
    await held.release()
    return read(orders)
  })
  assert.equal(text, '1')
})

test('closing a stream ends a read that is being held back', async t => {
  const node = await t.connect()
  const orders = await backlog(node, '1')
  let result
  const locked = node.lock('work', async () => {
    loseLease(node, 'work')
    const reading = orders.next()
    orders.close()
    result = await reading
  })
  await assert.rejects(locked, LOST)
  assert.equal(result.done, true)
})

test('a stream that a stale loop abandoned is closed once it is garbage', async t => {
  const child = t.spawn([
    '--expose-gc',
    '--input-type=module',
    '--eval',
    `import { loseLease, testNode } from 'coordinator-fleet/testing'
    const node = await testNode()
    const call = node.bridge.call.bind(node.bridge)
    await node.lock('work', async () => {
      const orders = await node.subscribe('orders')
      loseLease(node, 'work')
      for await (const order of orders) console.log(order)
    }).catch(error => console.log(error.code))
    const timer = setInterval(gc, 10)
    node.bridge.call = request => {
      if (request.cancel) {
        console.log('closed')
        clearInterval(timer)
        void node.close()
      }
      return call(request)
    }`,
  ])
  assert.equal(await child.exited, 0)
  assert.deepEqual(child.lines, [LOST.code, 'closed'])
})
