import assert from 'node:assert/strict'

import { firstResult, next, test, until } from './support/harness.mjs'
import * as stores from './support/stores.mjs'

for (const [name, options, use] of [
  ['memory', {}, () => {}],
  ['SQLite', {}, stores.useSqlite],
  ['Postgres', stores.POSTGRES, stores.usePostgres],
  ['Redis', stores.REDIS, stores.useRedis],
  ['MySQL', stores.MYSQL, stores.useMysql],
]) {
  test(`every feature works on ${name}`, options, async t => {
    await use(t)
    const [a, b] = [await t.connect({ ttl: 10_000 }), await t.connect({ ttl: 10_000 })]
    await Promise.all([checkLocks(a, b), checkServices(a), checkBus(a, b)])
    assert.equal((await next(b.watchLeader('leader'), Boolean)).leader, a.id)
    await until(() => a.members().length === 2 && a.health().ready)
    await Promise.all([a.close(), b.close()])
  })
}

async function checkLocks(a, b) {
  const token = await a.lock('lock', async held => {
    assert.equal(await b.tryLock('lock'), null)
    return held.token
  })
  assert.ok((await b.lock('lock', held => held.token)) > token)
  await a.semaphore('pool', 2, () => b.semaphore('pool', 2, held => held.check()))
  await a.readLock('index', () => b.readLock('index', held => held.check()))
  await a.writeLock('index', held => held.check())
}

async function checkServices(node) {
  const check = lease => lease.check()
  const checkpoint = async lease => {
    await lease.save({ offset: 7 })
    assert.deepEqual(await lease.load(), { offset: 7 })
  }
  await Promise.all([
    firstResult(work => node.election('leader', work), check),
    firstResult(work => node.schedule('@every 1s', { name: 'job' }, work), check),
    firstResult(work => node.shards('orders', { count: 1 }, work), checkpoint),
    firstResult(work => node.items('tenants', ['acme'], work), checkpoint),
  ])
}

async function checkBus(a, b) {
  const messages = await b.subscribe('news')
  await a.publish('news', 'hello')
  assert.equal((await next(messages)).text, 'hello')
}
