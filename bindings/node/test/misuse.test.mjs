// Calls that look right must either work or say what to call instead.
import assert from 'node:assert/strict'

import { loseLease } from 'coordinator-fleet/testing'

import { PROMPTLY, test } from './support/harness.mjs'

test('a lock that is never awaited is reported', async t => {
  const node = await t.connect({ drainTimeout: 10 })
  const held = await Promise.all([node.lock('taken'), node.lock('fine')])
  const forgotten = [node.tryLock('taken'), node.semaphore('permit', 2), node.locks(['x', 'y'])]
  assert.throws(() => forgotten[0].token, /await node.lock/)
  for (const name of ['taken', 'permit', 'x,y'])
    await t.logged(RegExp(`${name}. hasn't been awaited`))
  assert.equal(t.logs.filter(it => it.includes('awaited')).length, 3)
  for (const lock of [...held, ...forgotten]) await (await lock)?.release()
})

test('a generator is rejected, because it would run after the release', async t => {
  const node = await t.connect()
  for (const work of [function* () {}, async function* () {}]) {
    await assert.rejects(node.lock('a', work), /not a generator/)
    assert.throws(() => node.schedule('@daily', { name: 'a' }, work), /not a generator/)
  }
})

test('`using` without `await` and `unlock` both release the lock', async t => {
  const node = await t.connect()
  for (const method of [Symbol.dispose, 'unlock', 'release']) {
    await (await node.lock('a', PROMPTLY))[method]()
  }
})

test("redlock's check of its signal sees a loss", async t => {
  const [node, written] = [await t.connect(), []]
  const writing = node.lock('a', signal => {
    for (const row of [1, 2]) {
      if (signal.aborted) throw signal.error
      written.push(row)
      loseLease(node, 'a')
    }
  })
  await assert.rejects(writing, { code: 'COORDINATOR_LEASE_LOST' })
  assert.deepEqual(written, [1])
})

test("redlock's other calls name their replacements", async t => {
  const node = await t.connect()
  await assert.rejects(node.lock(['a'], 5000), /node\.locks\(/)
  await assert.rejects(node.locks(['a'], 5000, assert.fail), /needs no duration/)
  await assert.rejects(
    node.lock('a', held => held.extend(5000)),
    /renewed until you release/,
  )
})
