// Printing or serializing an object doesn't change it.
import assert from 'node:assert/strict'
import { format, inspect } from 'node:util'

import { gate, test, until } from './support/harness.mjs'

function examine(value) {
  format('%s %o %O %j', value, value, value, value)
  inspect(value, { showHidden: true, getters: true, depth: 4 })
  // Loggers such as pino copy inherited properties too.
  for (const key in value) JSON.stringify(value[key])
}

test('every object works after it has been printed', async t => {
  const node = await t.connect()
  const pending = node.lock('a')
  const leadership = node.leadership('e')
  const service = node.shards('s', { count: 1 }, shard => shard.waitForDrain())
  const messages = await node.subscribe('t')
  await node.publish('t', 'one')
  for (const value of [node, pending, leadership, service, messages]) examine(value)
  const held = await pending
  examine(held)
  await held.release()
  examine(held)
  assert.equal(inspect(held), "Lock { key: 'test/lock/a', service: null }")
  held.login = { password: 'hunter2', [inspect.custom]: () => 'hidden' }
  assert.match(inspect(held), /login: hidden/)
  assert.equal((await messages.next()).value.text, 'one')
  await until(() => leadership.isLeader)
})

test('printing a run during a shutdown does not interrupt it', async t => {
  const node = await t.connect()
  const peer = await t.connect()
  const started = gate()
  const finished = gate()
  t.defer(finished.resolve)
  node.schedule('@every 1s', { name: 'job' }, run => (started.resolve(run), finished))
  const run = await started
  const closing = node.close()
  await until(() => node.health().draining)
  examine(run)
  finished.resolve()
  await closing
  const { runs } = await peer.scheduleReport('job')
  assert.equal(runs[0].outcome, 'succeeded')
})
