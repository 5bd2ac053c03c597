// Runs the Node programs that the current and released manuals mark for CI. `CONTRIBUTING.md`
// describes the marks.
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

import { versions } from './compatibility/baseline.mjs'
import { ROOT, setting, test, unique, until } from './support/harness.mjs'
import { POSTGRES, postgresClient, REDIS, useRedis } from './support/stores.mjs'

/** @returns {{ name: string, source: string, prints: string, exits: boolean, setup: string }[]} */
function programs(project) {
  const manual = join(project, '../../docs')
  const pages = readdirSync(manual).filter(name => name.endsWith('.md'))
  const found = pages.flatMap(page => {
    const marks = readFileSync(join(manual, page), 'utf8').split('<!-- CI: ').slice(1)
    return marks.flatMap((marked, number) => {
      const [mark] = marked.split(' -->')
      const source = marked.split('\n## ')[0].match(/```js\n(.*?)```/s)?.[1]
      const [prints, exits] = [mark.split('"')[1], mark.endsWith('and exits')]
      const setup = marked.slice(mark.length).match(/^ -->\s*```sql\n(.*?)```/s)?.[1] ?? ''
      return source ? [{ name: `program ${number} of ${page}`, source, prints, exits, setup }] : []
    })
  })
  assert.ok(found.length > 0, 'the manual has no marked Node programs')
  return found
}

/** Points the test at a new database that has the tables that the programs read. */
async function useDatabase(t, setup) {
  const [admin, name] = [await postgresClient(t), unique()]
  await admin.query(`create database ${name}`)
  t.defer(() => admin.query(`drop database ${name} with (force)`))
  t.url = Object.assign(new URL(setting('POSTGRES_URL')), { pathname: name }).href
  const { Client } = await import('pg')
  const client = new Client(t.url)
  await client.connect()
  await client
    .query(`create table tenants as select 'acme' as id, '@every 1s' as cron; ${setup}`)
    .finally(() => client.end())
}

for (const { name, label, source, prints, exits, setup } of versions(programs)) {
  const needsDatabase = source.includes('DATABASE_URL')
  const needsRedis = source.includes('REDIS_URL')
  const needs = (needsDatabase && POSTGRES) || (needsRedis && REDIS) || {}
  test(`${name} prints "${prints}" (${label})`, needs, async t => {
    if (needsDatabase) await useDatabase(t, setup)
    const durable = source.match(/durable=true|spill=always/)?.[0]
    if (durable) t.url += `${t.url.includes('?') ? '&' : '?'}${durable}`
    if (needsRedis) await useRedis(t)
    // Inside the project, the program can import its dependencies.
    const directory = t.directory(ROOT)
    writeFileSync(join(directory, 'program.mjs'), source)
    const members = source.includes('MEMBER') ? ['a', 'b'] : ['a']
    const env = needsRedis ? { REDIS_URL: t.url } : {}
    const children = members.map(MEMBER => t.spawn(['program.mjs'], { ...env, MEMBER }, directory))
    await until(() => children.some(child => child.lines.some(line => line.includes(prints))))
    if (exits) assert.equal(await children[0].exited, 0)
  })
}
