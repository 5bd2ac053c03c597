import assert from 'node:assert/strict'

import { connect } from 'coordinator-fleet'

import { test } from './support/harness.mjs'
import { useSqlite } from './support/stores.mjs'

const group = 'test'
const work = () => {}
const invalid = message => ({ name: 'InvalidError', message })

test('connect rejects bad arguments', async () => {
  for (const [url, options, message] of [
    [undefined, { group }, /url must be a string/],
    ['oracle://me:hunter2@127.0.0.1/db', { group }, /unsupported store URL `oracle:..\*\*\*`/],
    ['{"username":"app","password":"hunter2"}', { group }, /URL: it looks like JSON/],
    ['memory:', undefined, /`group` option/],
    ['memory:', null, /options must be an object/],
    ['memory:', { group: '' }, /group/],
    ['memory:', { group, stall_limit: 1 }, /unknown option `stall_limit`.*stallLimit/],
    ['memory:', { group, stallLimit: 0 }, /stallLimit must be greater than zero/],
    ['memory:', { group, ttl: 10 }, /ttl/i],
    ['memory:', { group, ttl: '10s' }, /ttl must be .* milliseconds/],
    ['memory:', { group, weight: -1 }, /weight/],
    ['memory:', { group, credentials: 'hunter2' }, /^credentials must be a function$/],
    ['memory:', { group, logger: work }, /logger must be/],
  ]) {
    await assert.rejects(connect(url, options), invalid(message))
  }
})

test('connect describes a mistake in the URL without quoting it', async () => {
  for (const [url, words] of [
    ['${hunter2}', 'unexpanded variable'],
    ['"postgres://me:hunter2@db/app"', 'remove the quotes'],
    [' postgres://me:hunter2@db/app', 'starts with a space'],
    ['hunter2.db', 'put `sqlite:` before it'],
    ['jdbc:postgresql://db/app?password=hunter2', 'remove the `jdbc:` prefix'],
    ['mysql://me@127.0.0.1:1/app&password=hunter2', 'start the parameters with'],
  ]) {
    await assert.rejects(connect(url, { group }), invalid(new RegExp(`^(?!.*hunter2).*${words}`)))
  }
})

test('asynchronous methods reject bad arguments instead of throwing', async t => {
  const node = await t.connect()
  useSqlite(t)
  const sqlite = await t.connect()
  for (const [call, message] of [
    [() => node.lock(42, work), /name must be a string/],
    [() => node.lock('\ud800', work), /Unicode/],
    [() => node.lock('x'.repeat(10_000), work), /bytes/],
    [() => node.lock('a', { timeout: NaN }, work), /timeout/],
    [() => node.lock('a', { timeout: -1 }, work), /timeout/],
    [() => node.lock('a', { signal: new AbortController() }, work), /AbortSignal/],
    [() => node.lock('a', {}, undefined), /work must be a function/],
    [() => node.lock('a', work, { timeout: 1 }), /last argument/],
    [() => node.lock('a', Promise.resolve()), /options/],
    [() => node.lock('a', held => held.every('1s').next()), /period/],
    [() => sqlite.lock('a', held => held.fence(assert.fail)), /not granted by Postgres/],
    [() => node.tryLock('a', { timeout: 1 }), /unknown option/],
    [() => node.semaphore('a', work), /limit/],
    [() => node.semaphore('a', 0), /limit/],
    [() => node.semaphore('a', 1e6), /limit/],
    [() => node.publish('t', { a: 1 }), /payload/],
    [() => node.subscribe([]), /empty/],
    [() => node.subscribe(['t', 1]), /topic must be a string or an array of strings/],
    [() => node.subscribe(['t'], { start: 'oldest' }), /list of topics can't have a start/],
    [() => node.subscribe('t', { start: { after: 7 } }), /start/],
    [() => node.subscribe('t', { start: { cursor: 'c' } }), /start/],
    [() => node.subscribe('t', { start: 'oldest' }), /`start` option requires a durable bus; omit/],
  ]) {
    await assert.rejects(call, invalid(message))
  }
  assert.ok(await node.tryLock('a', () => true))
})

test('synchronous methods throw where the mistake is made', async t => {
  const node = await t.connect()
  for (const [call, message] of [
    [() => node.election('e'), /work must be a function/],
    [() => node.schedule('@daily', work), /`name`/],
    [() => node.schedule('@daily', {}, work), /`name`/],
    [() => node.schedule('61 * * * *', { name: 'j' }, work), /61/],
    [() => node.schedule('@daily', { name: 'j', timeZone: 'Mars' }, work), /Mars/],
    [() => node.shards('s', { count: 1.5 }, work), /count/],
    [() => node.shards('s', { count: 70_000 }, work), /count/],
    [() => node.items('i', 'acme', work), /array/],
    [() => node.items('i', [1], work), /item name/],
    [() => node.watchLeader(), /name/],
    [() => node.watchLeader(''), /name/],
    [() => node.announce({ port: 80 }), /string values/],
    [() => node.announce({ text: 'x'.repeat(20_000) }), /metadata/],
  ]) {
    assert.throws(call, invalid(message))
  }
})

test('the bridge accepts every service option', async t => {
  const node = await t.connect({ waitForStore: 1000, keepHistory: true, member: undefined })
  const limits = { drainTimeout: 5000, stallLimit: 60_000 }
  const timing = { timeZone: 'Europe/Berlin', skipAfter: 60_000, jitter: 10, retryUnknown: true }
  const services = [
    node.election('e', { ttl: 5000, priority: 1, surviveRestarts: true, ...limits }, work),
    node.schedule('@daily', { name: 'j', retryInterrupted: true, spread: true, ...timing }, work),
    node.shards('s', { gracePeriod: 0, ...limits }, work),
    node.items('i', [], { gracePeriod: 0, ...limits }, work),
  ]
  await Promise.all([node.close(), ...services.map(it => it.done)])
})
