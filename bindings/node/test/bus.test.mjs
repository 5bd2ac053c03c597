import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'

import { next, test, unique } from './support/harness.mjs'
import * as stores from './support/stores.mjs'

const BURST = Array.from({ length: 20_000 }, (_, i) => `${i}`.padStart(100, '0'))

async function expectBurst(messages) {
  for (const text of BURST) {
    const item = await next(messages)
    assert.equal(item.type === 'gap' ? item : item.text, text)
  }
}

test('messages carry text, JSON or bytes', async t => {
  const node = await t.connect()
  const messages = await node.subscribe('t')
  const echo = payload => node.publish('t', payload).then(() => next(messages))
  const message = await echo('{"é":1}')
  assert.deepEqual([message.type, message.origin, message.json()], ['message', node.id, { é: 1 }])
  assert.deepEqual((await echo(Uint8Array.of(1, 0, 255).subarray(1))).payload, Buffer.of(0, 255))
  assert.equal((await echo('')).text, '')
})

test('a missing cursor only replays one durable topic', async t => {
  for (const [parameters, topic, options, first] of [
    ['?durable=true', 't', { start: { after: undefined } }, 'stored'],
    ['?durable=true', 't', { start: { after: null } }, 'stored'],
    ['?durable=true', 't', { start: undefined }, 'new'],
    ['?durable=true', ['t', 'u'], { start: { after: null } }, 'new'],
    ['', 't', { start: { after: undefined } }, 'new'],
  ]) {
    const node = await t.connect({ url: `memory:${unique()}${parameters}` })
    await node.publish('t', 'stored')
    const messages = await node.subscribe(topic, options)
    await node.publish('t', 'new')
    assert.equal((await next(messages)).text, first)
  }
})

test('close flushes publishes, and concurrent reads get them in order', async t => {
  const [a, b] = [await t.connect(), await t.connect()]
  const messages = await b.subscribe('t')
  const texts = Array.from({ length: 500 }, (_, i) => `${i}`)
  const received = Promise.all(texts.map(async () => (await next(messages)).text))
  await Promise.all([...texts.map(text => a.publish('t', text)), a.close()])
  assert.deepEqual(await received, texts)
})

test('othersOnly skips messages from the same node', async t => {
  const [a, b] = [await t.connect(), await t.connect()]
  const messages = await a.subscribe('t', { othersOnly: true })
  await a.publish('t', 'own')
  await b.publish('t', 'other')
  assert.equal((await next(messages)).text, 'other')
})

test('a list of topics is merged, and each message names its topic', async t => {
  const [a, b] = [await t.connect(), await t.connect()]
  const messages = await a.subscribe(['x', 'y', 'x'], { othersOnly: true })
  await a.publish('x', 'own')
  await b.publish('z', 'elsewhere')
  for (const [text, topic] of [...'xxyx'].entries()) {
    await b.publish(topic, `${text}`)
    const message = await next(messages)
    assert.deepEqual([message.topic, message.text], [topic, `${text}`])
  }
  await a.close()
  assert.ok((await messages.next()).done)
})

test('a gap in a list names its topic', async t => {
  const node = await t.connect()
  const messages = await node.subscribe(['quiet', 'busy'], { capacity: 2 })
  for (let i = 0; i < 50; i++) await node.publish('busy', 'x')
  assert.equal((await next(messages, it => it.type === 'gap')).topic, 'busy')
})

test('a list of channels receives each NOTIFY', stores.POSTGRES, async t => {
  const { admin, schema } = await stores.usePostgres(t)
  const node = await t.connect()
  const channels = [`${schema}_a`, `${schema}_b`]
  const messages = await node.subscribe(channels, { channel: true })
  for (const channel of channels) {
    await admin.query(`select pg_notify('${channel}', '')`)
    assert.equal((await next(messages)).topic, channel)
  }
})

test('a slow subscriber receives a gap', async t => {
  const node = await t.connect()
  const messages = await node.subscribe('t', { capacity: 2 })
  for (let i = 0; i < 50; i++) await node.publish('t', 'x')
  assert.ok((await next(messages, it => it.type === 'gap')).cause)
})

for (const [name, options, use] of [
  ['memory', {}, () => {}],
  ['SQLite', {}, stores.useSqlite],
  ['Postgres', stores.POSTGRES, stores.usePostgres],
  ['Redis', stores.REDIS, stores.useRedis],
  ['MySQL', stores.MYSQL, stores.useMysql],
]) {
  test(`a default subscriber receives a burst in full on ${name}`, options, async t => {
    await use(t)
    const [a, b] = [await t.connect(), await t.connect()]
    const messages = await b.subscribe('t')
    // A message fails after 5 s in the publisher's queue, so keep that queue short.
    for (let first = 0; first < BURST.length; first += 1000) {
      await Promise.all(BURST.slice(first, first + 1000).map(text => a.publish('t', text)))
    }
    await expectBurst(messages)
  })
}

test('a default subscriber receives a burst of NOTIFYs in full', stores.POSTGRES, async t => {
  const { admin, schema } = await stores.usePostgres(t)
  const node = await t.connect()
  const messages = await node.subscribe(schema, { channel: true })
  await admin.query(
    `select pg_notify('${schema}', lpad(n::text, 100, '0'))
     from generate_series(0, ${BURST.length - 1}) n`,
  )
  await expectBurst(messages)
})

test('a subscriber that never reads buffers at most 8 MiB', async t => {
  const node = await t.connect()
  const [unread, read] = [await node.subscribe('t'), await node.subscribe('t')]
  for (let i = 0; i < 20; i++) {
    await node.publish('t', Buffer.alloc(1_000_000))
    // Both subscribers get a message at the same time.
    await next(read)
  }
  for (let i = 0; i < 8; i++) assert.equal((await next(unread)).type, 'message')
  assert.equal((await next(unread)).missing, 12)
})

test('a stream ends on break, on close, and when the node closes', async t => {
  const node = await t.connect()
  const { signal } = new AbortController()
  const [left, closed, open] = await Promise.all(
    [...'abc'].map(it => node.subscribe(it, { signal })),
  )
  await node.publish('a', '')
  for await (const _ of left) break
  const reads = [left.next(), closed.next(), open.next()]
  closed.close()
  assert.ok((await reads[0]).done && (await reads[1]).done)
  await node.close()
  assert.ok((await reads[2]).done)
  assert.deepEqual(getEventListeners(signal, 'abort'), [])
})

test('an abort rejects a pending read, but not a stream without a reader', async t => {
  const node = await t.connect()
  const controller = new AbortController()
  const { signal } = controller
  const read = (await node.subscribe('t', { signal })).next()
  node.watchMembers({ signal })
  controller.abort()
  await assert.rejects(read, { name: 'AbortError' })
  await assert.rejects(node.subscribe('t', { signal }), { name: 'AbortError' })
})
