import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

import { ROOT, test, until } from './support/harness.mjs'
import { POSTGRES, postgresClient, usePostgres, useSqlite } from './support/stores.mjs'

const readme = readFileSync(join(ROOT, 'README.md'), 'utf8')
const [job, worker, fenced] = [...readme.matchAll(/```js\n(.*?)\n```/gs)].map(match => match[1])

const assertDistinct = values => assert.deepEqual(values, [...new Set(values)])

async function stop(child, signal) {
  child.kill(signal)
  assert.equal(await child.exited, 0)
}

test('the README job runs once per due time', async t => {
  assert.ok(job.split('\n').length < 10)
  useSqlite(t)
  const children = [t.eval(job), t.eval(job)]
  const leader = await until(() => children.find(child => child.lines.length >= 2))
  await stop(leader, 'SIGINT')
  const standby = children.find(child => child !== leader)
  await standby.printed(/report due at/)
  await stop(standby, 'SIGTERM')
  assertDistinct([...leader.lines, ...standby.lines])
})

test('the README worker shares its shards and resumes from checkpoints', async t => {
  assert.ok(worker.split('\n').length < 30)
  useSqlite(t)
  const first = t.eval(worker)
  await first.printed(/at 1$/)
  const second = t.eval(worker)
  await second.printed(/shard/)
  await stop(first, 'SIGTERM')
  for (const id of [0, 1, 2, 3]) await second.printed(new RegExp(`shard ${id} at [1-9]`))
  await stop(second, 'SIGINT')
  assertDistinct([...first.lines, ...second.lines])
})

test('the README transaction commits', POSTGRES, async t => {
  await usePostgres(t)
  const [node, client] = [await t.connect(), await postgresClient(t)]
  await client.query('create temporary table accounts as select 42 as id, 9 as due')
  await new Function('node', 'client', `return (async () => { ${fenced} })()`)(node, client)
  assert.deepEqual((await client.query('select due from accounts')).rows, [{ due: 0 }])
})

test('Express under cluster runs its schedule once per due time, through a crash', async t => {
  useSqlite(t)
  const app = t.spawn(['examples/express-cluster.mjs'], { PORT: '0', WORKERS: '3' })
  const matches = pattern => app.lines.map(line => line.match(pattern)?.groups).filter(Boolean)
  const servers = () => matches(/listening on (?<url>.*)/)
  const runs = () => matches(/worker (?<pid>\d+) ran .* at (?<due>.*)/)
  await until(() => servers().length === 3 && runs().length >= 3)
  await until(async () => (await (await fetch(`${servers()[0].url}/health`)).json()).ready)

  const { pid } = runs().at(-1)
  process.kill(Number(pid), 'SIGKILL')
  await until(() => runs().filter(run => run.pid !== pid).length >= 3)
  await stop(app, 'SIGTERM')
  assertDistinct(runs().map(run => run.due))
})
