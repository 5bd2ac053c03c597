// Each `use` function points a test at an isolated store, and removes the store afterward.
import { join } from 'node:path'

import { setting, unique } from './harness.mjs'

export const POSTGRES = { needs: 'POSTGRES_URL' }
export const REDIS = { needs: 'REDIS_URL' }
export const MYSQL = { needs: 'MYSQL_URL' }

export function useSqlite(t, query = '') {
  t.url = `sqlite:${join(t.directory(setting('SQLITE_DIR')), 'fleet.db')}${query}`
}

export async function usePostgres(t, parameters) {
  const schema = unique()
  t.url = storeUrl(POSTGRES, { schema, application_name: schema, ...parameters })
  const admin = await postgresClient(t)
  t.defer(() => dropSchema(admin, schema))
  return { schema, admin }
}

async function dropSchema(admin, schema) {
  const DEADLOCK_DETECTED = '40P01'
  try {
    await admin.query(`drop schema if exists ${schema} cascade`)
  } catch (error) {
    // A request that is still in flight can lock the tables in a different order.
    if (error.code !== DEADLOCK_DETECTED) throw error
    await dropSchema(admin, schema)
  }
}

export async function postgresClient(t) {
  const { Client } = await import('pg')
  const client = new Client(setting('POSTGRES_URL'))
  await client.connect()
  t.defer(() => client.end())
  return client
}

export async function useRedis(t) {
  const { Redis } = await import('ioredis')
  const namespace = unique()
  t.url = storeUrl(REDIS, { namespace })
  const admin = new Redis(setting('REDIS_URL'))
  t.defer(async () => {
    for (const key of await admin.keys(`*${namespace}*`)) await admin.del(key)
    await admin.quit()
  })
  return admin
}

export async function useMysql(t) {
  const { createConnection } = await import('mysql2/promise')
  const prefix = unique()
  t.url = storeUrl(MYSQL, { prefix })
  const admin = await createConnection(setting('MYSQL_URL').split('?')[0])
  t.defer(async () => {
    const [tables] = await admin.query('show tables like ?', [`${prefix}%`])
    for (const table of tables) await admin.query('drop table ??', Object.values(table))
    await admin.end()
  })
}

function storeUrl({ needs }, parameters) {
  const url = new URL(setting(needs))
  for (const entry of Object.entries({ trust_empty_store: true, ...parameters })) {
    url.searchParams.set(...entry)
  }
  return url.href
}
