// What a node does to its process, and what reloads and freezes do to the node.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createConnection, createServer } from 'node:net'
import { pipeline } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'

import { gate, SHORT_TTL, test } from './support/harness.mjs'
import {
  MYSQL,
  POSTGRES,
  REDIS,
  useMysql,
  usePostgres,
  useRedis,
  useSqlite,
} from './support/stores.mjs'

const STORES = {
  memory: [{}, () => {}],
  SQLite: [{}, useSqlite],
  Postgres: [POSTGRES, usePostgres],
  Redis: [REDIS, useRedis],
  MySQL: [MYSQL, useMysql],
}
const PRELUDE = `
  import { connect } from 'coordinator-fleet'
  import { until } from './test/support/harness.mjs'
  const open = options => connect(process.env.DATABASE_URL, { group: 'test', ...options })`

for (const [store, [needs, use]] of Object.entries(STORES)) {
  test(`a closed node keeps no descriptors on ${store}`, needs, async t => {
    await use(t)
    const child = t.eval(`${PRELUDE}
      import { readdirSync } from 'node:fs'
      const count = () => readdirSync('/proc/self/fd').length
      globalThis.kept = []
      async function cycle() {
        const node = await open({ onLog() {} })
        kept.push(node, await node.lock('a', held => held), node.watchMembers())
        await new Promise(led => node.election('e', term => (led(), term.waitForDrain())))
        await node.close()
      }
      await cycle()
      const before = count()
      for (const _ of [1, 2, 3]) await cycle()
      await until(() => count() <= before)`)
    assert.equal(await child.exited, 0)
  })
}

for (const holds of [false, true]) {
  test(`a freeze ${holds ? 'with a lock causes' : 'without a lease causes no'} warnings`, async t => {
    const child = t.eval(`${PRELUDE}
      const onLog = it => console.log(it.level, it.message)
      const node = await open({ ttl: ${SHORT_TTL}, onLog })
      if (${holds}) await node.lock('a', { ttl: 30_000 })
      console.log('ready')`)
    await child.printed(/^ready/)
    child.kill('SIGSTOP')
    await sleep(2 * SHORT_TTL)
    child.lines.length = 0
    child.kill('SIGCONT')
    await child.printed(/membership lost/)
    await child.printed(/^info joined/)
    const warnings = child.lines.filter(it => it.startsWith('warn'))
    assert.equal(warnings.length > 0, holds)
  })
}

test('data loss that is found after a freeze is still a warning', REDIS, async t => {
  await useRedis(t)
  const [url, thawed] = [new URL(t.url), gate()]
  const server = { host: url.hostname, port: url.port }
  const proxy = createServer(async client => {
    client.on('error', () => {})
    await thawed
    if (!client.destroyed) pipeline(client, createConnection(server), client, () => {})
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.defer(() => proxy.close())
  url.host = `127.0.0.1:${proxy.address().port}`
  url.searchParams.delete('trust_empty_store')
  t.url = url.href

  const child = t.eval(`${PRELUDE}
    await open({ background: true, onLog: it => console.log(it.level, it.message) })`)
  await once(proxy, 'connection')
  child.kill('SIGSTOP')
  await sleep(SHORT_TTL + 500)
  child.kill('SIGCONT')
  thawed.resolve()
  assert.match(await child.printed(/may have lost data/), /^warn/)
})

test('a reload that connects again is reported', async t => {
  useSqlite(t)
  const load = async options => {
    const node = await t.connect(options)
    node.schedule('@daily', { name: 'job', replace: true }, () => {})
    return node
  }
  const warnings = () => t.logs.filter(it => it.includes('the old code may keep running')).length
  await (await load()).close()
  for (const options of [{}, { group: 'other' }, { member: 'named' }]) await load(options)
  assert.equal(warnings(), 0)
  await load()
  assert.equal(warnings(), 1)
})

test('a busy child can be terminated, and its parent keeps the lock', async t => {
  useSqlite(t)
  await (
    await t.connect()
  ).lock('a', async () => {
    const child = t.eval(`console.log('busy'); for (;;);`)
    await once(child.stdout, 'data')
    child.kill()
    assert.equal(await child.exited, 'SIGTERM')
  })
})
