// An election's callback that returns may have left a timer running.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { promisify } from 'node:util'

import { loseLease } from 'coordinator-fleet/testing'

import { gate, setting, test, until } from './support/harness.mjs'
import { useSqlite } from './support/stores.mjs'

const KEPT = /^warn: .*this member remains the leader/

async function assertFailed(t, node) {
  await t.logged(/^error: .*won't campaign again/)
  const { ready, failures } = node.health()
  assert.deepEqual([ready, failures.map(it => it.name)], [false, ['election/poller']])
}

test('a leader that returns keeps its term until a handoff', { needs: 'CLI' }, async t => {
  useSqlite(t)
  const [a, b] = [await t.connect({ member: 'a' }), await t.connect({ member: 'b' })]
  const terms = []
  a.election('poller', term => void terms.push(term))
  await t.logged(KEPT)
  const successor = b.leadership('poller')
  const { signal, token } = terms[0]
  assert.equal((await b.leaderOf('poller')).token, token)
  assert.ok(a.health().ready && !signal.aborted)

  const args = ['--backend', t.url, '--group', 'test', 'transfer', 'poller', 'b']
  await until(() => promisify(execFile)(setting('CLI'), args).catch(() => false))
  await until(() => successor.isLeader)
  assert.ok(signal.aborted)
  await assertFailed(t, a)

  // A candidate would have been waiting for longer than `b`, and would be elected first.
  await successor.stop()
  const again = b.leadership('poller')
  await until(() => again.isLeader)
  assert.equal(terms.length, 1)
})

test('a leader that returns fails after a loss, until it is stopped', async t => {
  const node = await t.connect()
  const service = node.election('poller', () => {})
  await t.logged(KEPT)
  loseLease(node, 'poller')
  await assertFailed(t, node)
  await service.stop()
  assert.ok(node.health().ready)
})

test('a loss before the callback returns also fails', async t => {
  const node = await t.connect()
  node.election('poller', () => void loseLease(node, 'poller'))
  await t.logged(KEPT)
  await assertFailed(t, node)
})

test('a callback that returns because of its signal campaigns again', async t => {
  const node = await t.connect()
  let terms = 0
  node.election('poller', async ({ signal }) => {
    const aborted = once(signal, 'abort')
    if (++terms === 1) loseLease(node, 'poller')
    await aborted
  })
  await until(() => terms === 2)
  assert.ok(node.health().ready)
})

test('a shutdown is not an error for a leader that returned', async t => {
  const node = await t.connect()
  const service = node.election('poller', () => {})
  await t.logged(KEPT)
  await Promise.all([node.close(), service.done])
  assert.equal(t.logs.length, 1, t.logs.join('\n'))
})

test('a leader withdraws by stopping its service', async t => {
  const [a, b] = [await t.connect(), await t.connect()]
  const service = a.election('once', () => {
    service.stop({ drain: true })
  })
  await service.done
  const elected = gate()
  b.election('once', term => (elected.resolve(), term.waitForDrain()))
  await elected
  assert.deepEqual([a.health().ready, t.logs], [true, []])
})
