import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'

import { next, test } from './support/harness.mjs'

test('messages carry text, JSON or bytes', async t => {
  const node = await t.connect()
  const messages = await node.subscribe('t')
  const echo = payload => node.publish('t', payload).then(() => next(messages))
  const message = await echo('{"é":1}')
  assert.deepEqual([message.type, message.origin, message.json()], ['message', node.id, { é: 1 }])
  assert.deepEqual((await echo(Uint8Array.of(1, 0, 255).subarray(1))).payload, Buffer.of(0, 255))
  assert.equal((await echo('')).text, '')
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

test('a slow subscriber receives a gap', async t => {
  const node = await t.connect()
  const messages = await node.subscribe('t', { capacity: 2 })
  for (let i = 0; i < 50; i++) await node.publish('t', 'x')
  assert.ok((await next(messages, it => it.type === 'gap')).cause)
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
