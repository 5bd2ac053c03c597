import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test as nodeTest } from 'node:test'

import {
  exampleVersions,
  hasPrograms,
  readmePrograms,
  readmeVersions,
} from './compatibility/baseline.mjs'
import { ROOT, test, until } from './support/harness.mjs'
import { POSTGRES, postgresClient, usePostgres, useSqlite } from './support/stores.mjs'

const assertDistinct = values => assert.deepEqual(values, [...new Set(values)])

async function stop(child, signal) {
  child.kill(signal)
  assert.equal(await child.exited, 0)
}

/** Declares a test for each version of a program. The body also receives the program's text. */
function testEach(versions, name, ...rest) {
  const body = rest.pop()
  for (const { label, source } of versions)
    test(`${name} (${label})`, ...rest, t => body(t, source))
}

const [JOB, SHARDS, FENCE] = ['job', 'shards', 'fence'].map(readmeVersions)
const EXPRESS = exampleVersions('express-cluster.mjs')

if (!hasPrograms()) {
  const reason =
    'released programs are read from git; run `git fetch --unshallow` if this clone is shallow, ' +
    'and then `cargo xtask bindings test`'
  nodeTest('the released programs', { skip: !process.env.CI && reason }, () => assert.fail(reason))
}

test('the README programs are short', () => {
  const { job, shards } = readmePrograms()
  assert.ok(job.trimEnd().split('\n').length < 10)
  assert.ok(shards.trimEnd().split('\n').length < 30)
})

testEach(JOB, 'the README job runs once per due time', async (t, job) => {
  useSqlite(t)
  const children = [t.eval(job), t.eval(job)]
  const leader = await until(() => children.find(child => child.lines.length >= 2))
  await stop(leader, 'SIGINT')
  const standby = children.find(child => child !== leader)
  await standby.printed(/report due at/)
  await stop(standby, 'SIGTERM')
  assertDistinct([...leader.lines, ...standby.lines])
})

testEach(SHARDS, 'the README worker shares shards and resumes checkpoints', async (t, worker) => {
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

testEach(FENCE, 'the README transaction commits', POSTGRES, async (t, fenced) => {
  await usePostgres(t)
  const [node, client] = [await t.connect(), await postgresClient(t)]
  await client.query('create temporary table accounts as select 42 as id, 9 as due')
  await new Function('node', 'client', `return (async () => { ${fenced} })()`)(node, client)
  assert.deepEqual((await client.query('select due from accounts')).rows, [{ due: 0 }])
})

testEach(
  EXPRESS,
  'Express under cluster runs each job once, through a crash',
  async (t, source) => {
    useSqlite(t)
    // Inside the project, the example can import its dependencies.
    const example = join(t.directory(ROOT), 'express-cluster.mjs')
    writeFileSync(example, source)
    const app = t.spawn([example], { PORT: '0', WORKERS: '3' })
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
  },
)
