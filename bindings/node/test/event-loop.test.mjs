import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'

import { LeaseLostError } from 'coordinator-fleet'

import { aborted, block, firstResult, SHORT_TTL, test } from './support/harness.mjs'
import { useSqlite } from './support/stores.mjs'

test('a leader that blocks the event loop for two TTLs keeps its lease', async t => {
  useSqlite(t)
  const [a, b] = [await t.connect({ ttl: SHORT_TTL }), await t.connect({ ttl: SHORT_TTL })]
  await firstResult(
    work => a.election('e', work),
    async term => {
      const { token, signal } = term
      let rivalTerms = 0
      b.election('e', () => rivalTerms++)
      block(2 * SHORT_TTL)
      await b.publish('flush', '')
      assert.deepEqual([term.token, signal.aborted, rivalTerms], [token, false, 0])
    },
  )
})

test('a hung process loses all its work, and regains it after recovering', async t => {
  useSqlite(t)
  const child = t.spawn(['test/programs/hang.mjs'])
  await child.printed(/hanging/)
  const node = await t.connect({ ttl: SHORT_TTL })
  const check = lease => lease.check()
  await Promise.all([
    node.lock('lock', check),
    firstResult(work => node.election('leader', work), check),
    firstResult(work => node.shards('orders', { count: 1, gracePeriod: 0 }, work), check),
    firstResult(work => node.items('tenants', ['acme'], { gracePeriod: 0 }, work), check),
    firstResult(work => node.schedule('@every 1s', { name: 'job' }, work), check),
  ])
  await node.close()
  child.stdin.write('\n')
  for (const kind of ['lock', 'election', 'shard', 'item', 'schedule']) {
    await child.printed(new RegExp(`lost ${kind}`))
    await child.printed(new RegExp(`regained ${kind}`))
  }
  await t.logged(/unresponsive for longer than its stall limit/)
})

test('token throws while the signal is still stale', async t => {
  const node = await t.connect({ ttl: SHORT_TTL, stallLimit: 500 })
  const held = await node.lock('a')
  const { signal } = held
  while (held.trustLeft > 0) block(20)
  assert.throws(() => held.token, { name: 'LeaseLostError', reason: 'expired' })
  assert.equal(signal.aborted, false)
  assert.equal((await aborted(signal)).reason, 'expired')
  await assert.rejects(held.release(), LeaseLostError)
})

test('no work starts from a grant or tick that expired in the queue', async t => {
  const node = await t.connect({ ttl: SHORT_TTL, stallLimit: 1000 })
  const held = await node.lock('a')
  const tokens = []
  const tick = held.every(1).next()
  const lock = node.lock('b', () => tokens.push('expired'))
  node.election('e', term => tokens.push(term.trustLeft > 0 ? 'valid' : 'expired'))
  while (held.trustLeft > 0) block(20)
  // Renewals have stopped, so the other leases expire within one TTL.
  block(SHORT_TTL)
  await Promise.all([tick, lock, held.release()].map(it => assert.rejects(it, LeaseLostError)))
  assert.ok(!tokens.includes('expired'))
})

test('a constant flow of events does not starve the event loop', async t => {
  const node = await t.connect()
  await node.publish('t', '')
  let hasTurned = false
  setImmediate().then(() => (hasTurned = true))
  for (let i = 0; i < 5; i++) {
    const published = node.publish('t', '')
    block(20)
    await published
  }
  assert.ok(hasTurned)
})
