// Waiting for rows that are safe to read. The manual's test runs the complete consumer.
import assert from 'node:assert/strict'

import { gate, test } from './support/harness.mjs'
import { POSTGRES, postgresClient, usePostgres, useSqlite } from './support/stores.mjs'

async function setUp(t, column = 'id bigserial') {
  const { admin, schema } = await usePostgres(t)
  const node = await t.connect()
  const table = `${schema}.events`
  await admin.query(`create table ${table} (${column}); insert into ${table} default values`)
  return { admin, node, table }
}

test('the bound stays below an open writer', POSTGRES, async t => {
  const { admin, node, table } = await setUp(t)
  const writer = await postgresClient(t)
  await node.lock('a', async held => {
    assert.equal(await held.waitForRows(table, { after: 0 }), 1n)
    await writer.query(`begin; insert into ${table} default values`)
    await admin.query(`insert into ${table} default values`)
    assert.equal(await held.waitForRows(table, { after: 0 }), 1n)
    await writer.query('commit')
    assert.equal(await held.waitForRows(table, { after: 1n }), 3n)
  })
})

test('large IDs are exact, and the wait ends when the work should drain', POSTGRES, async t => {
  const start = 2n ** 60n + 1n
  const { node, table } = await setUp(t, `seq bigint generated always as identity (start ${start})`)
  const bounds = []
  const waiting = gate()
  node.shards('orders', { count: 1 }, async shard => {
    bounds.push(await shard.waitForRows(table, { after: 0, column: 'seq' }))
    waiting.resolve()
    bounds.push(await shard.waitForRows(table, { after: start, column: 'seq' }))
  })
  await waiting
  await node.close()
  assert.deepEqual(bounds, [start, null])
})

test('mistakes are explained', POSTGRES, async t => {
  const { node, table } = await setUp(t, 'id bigint generated always as identity (cache 20)')
  await node.lock('a', async held => {
    for (const [options, message] of [
      [{ after: 0 }, /InvalidError.*cache 1/],
      [{ after: '0' }, /InvalidError.*after must be an integer/],
      [{ after: 0, colum: 'seq' }, /InvalidError.*only `after` and `column`/],
      [0, /InvalidError.*after: position/],
    ]) {
      await assert.rejects(held.waitForRows(table, options), message)
    }
  })
})

test('waiting for rows requires Postgres', async t => {
  useSqlite(t)
  const node = await t.connect()
  const wait = held => held.waitForRows('events', { after: 0 })
  await assert.rejects(node.lock('a', wait), /InvalidError.*Postgres/)
})
