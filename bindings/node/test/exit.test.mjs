import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'

import { PROMPTLY, test, until } from './support/harness.mjs'
import { POSTGRES, usePostgres, useSqlite } from './support/stores.mjs'

const STATUS = { close: 0, exit: 3, throw: 1, interrupt: 'SIGINT', terminate: 0, exitWithWorker: 3 }

async function run(t, ending, group = 'test') {
  const child = t.spawn(['test/programs/busy.mjs', ending, group])
  const status = await child.exited
  const errors = child.errors.join('\n')
  assert.equal(status, STATUS[ending] ?? 0, `${ending} ended with ${status}: ${errors}`)
  assert.doesNotMatch(errors, /panicked|FATAL/)
  if (ending === 'throw') assert.match(errors, /^Error: uncaught/m)
}

test('200 exits with work in flight neither crash nor hang', { timeout: 480_000 }, async t => {
  useSqlite(t)
  const endings = Object.keys(STATUS)
  const lanes = [0, 1].map(async lane => {
    for (let i = 0; i < 100; i++) await run(t, endings[i % endings.length], `g${lane}-${i}`)
  })
  await Promise.all(lanes)
})

test('every kind of exit hands over promptly on Postgres', POSTGRES, async t => {
  // Crash detection only covers TTLs up to `connect_timeout`.
  await usePostgres(t, { connect_timeout: 30 })
  const node = await t.connect()
  for (const ending of Object.keys(STATUS)) {
    await run(t, ending)
    await node.lock('held', PROMPTLY, () => {})
  }
})

for (const ending of ['exit', 'throw', 'terminate', 'exitWithWorker']) {
  test(`"${ending}" releases leases on a store without crash detection`, async t => {
    useSqlite(t, '?takeover=wait-out')
    await run(t, ending)
    await (await t.connect()).lock('held', PROMPTLY, () => {})
  })
}

test('concurrent workers can be terminated, exit or throw', async t => {
  useSqlite(t)
  await run(t, 'manyWorkers')
})

test('the addon stays loaded after its only worker exits', async t => {
  const child = t.spawn([
    '--eval',
    `
    new worker_threads.Worker("require('coordinator-fleet')", { eval: true })
      .on('exit', () => console.log(fs.readFileSync('/proc/self/maps', 'utf8')))`,
  ])
  assert.equal(await child.exited, 0)
  assert.ok(child.lines.some(line => line.endsWith('coordinator.node')))
})

for (const [name, source] of Object.entries({
  'an import': '',
  'a failed connect': `await connect('nonsense', { group }).catch(() => {})`,
  'a close that times out': `
    const node = await connect('memory:', { group, drainTimeout: 10 })
    await node.lock('never released')
    node.close()
    await node.closed`,
  'a close, but not before': `
    const node = await connect('memory:', { group })
    setTimeout(() => node.close(), 200).unref()
    await node.closed`,
})) {
  test(`the process exits after ${name}`, async t => {
    const child = t.eval(
      `import { connect } from 'coordinator-fleet'; const group = 'g'; ${source}`,
    )
    assert.equal(await child.exited, 0)
  })
}

test('closed nodes leave no threads or exit listeners', async t => {
  const threads = () => readdirSync('/proc/self/task').length
  const before = { threads: threads(), listeners: process.listenerCount('exit') }
  const nodes = await Promise.all(Array.from({ length: 20 }, () => t.connect()))
  await Promise.all(nodes.map(node => node.lock('a', () => {}).then(() => node.close())))
  assert.equal(process.listenerCount('exit'), before.listeners)
  await until(() => threads() <= before.threads)
})
