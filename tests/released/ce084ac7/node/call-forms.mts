// Calls that 0.1.4 added. Most of them depend on type inference, and together they pass every new
// option.
import { equal, ok, rejects } from 'node:assert/strict'

import { connect, InvalidError } from 'coordinator-fleet'
import type { Node, ScheduledRun, ScheduleRow, ScheduleSource, Service } from 'coordinator-fleet'
import type { ScheduleSetOptions } from 'coordinator-fleet'
import { runSchedule, testNode, testUrl } from 'coordinator-fleet/testing'

declare const exact: unique symbol
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
interface Exactly<Actual, Expected> {
  [exact]: [Actual, Expected]
}

/** `infers(value).as<T>()` compiles only if the value's type is exactly `T`. */
function infers<A>(_value: A) {
  return { as<E>(this: Same<A, E> extends true ? unknown : Exactly<A, E>) {} }
}

const OPTIONS: ScheduleSetOptions = {
  refreshEvery: 1000,
  timeZone: 'UTC',
  timeout: 60_000,
  skipAfter: 3_600_000,
  jitter: 10,
  retries: 1,
  retryDelay: 1000,
  retryInterrupted: true,
  retryUnknown: true,
  description: 'A report',
  keepRuns: 5,
  finishTimeout: 10_000,
  replace: true,
}

async function scheduleSets(node: Node) {
  const cron = '@every 1s'
  // Rows from a database have other columns too.
  const tenants = async () => [
    { name: 'acme', cron, timeZone: 'Europe/Berlin', plan: 'free' },
    { name: 7, cron, timeZone: null, plan: 'paid' },
  ]
  const generated: ScheduleSource = function* (): Generator<ScheduleRow> {
    yield { name: 8n, cron }
  }

  const expected = new Set(['acme', '7', '8'])
  await new Promise<void>(resolve => {
    const note = (name: string) => void (expected.delete(name) && expected.size === 0 && resolve())
    const service = node.schedules('reports', tenants, OPTIONS, run => {
      infers(run).as<ScheduledRun>()
      note(run.name)
    })
    infers(service).as<Service>()
    node.schedules('generated', generated, ({ name }) => (infers(name).as<string>(), note(name)))
  })
  ok((await node.scheduleReport('reports/acme')).runs.length > 0)

  const removal = node.removeSchedule('no-such-schedule')
  infers(removal).as<Promise<void>>()
  await rejects(removal, InvalidError)
}

async function helpers() {
  await using node = await testNode({ member: 'one', fireSchedules: false })
  const rows = () => new Set([{ name: 'acme', cron: '@yearly' }])
  node.schedules('reports', rows, run => run.name)
  equal(await runSchedule(node, 'reports/acme'), 'acme')
  node.schedule('@yearly', { name: 's' }, run => run.name)
  equal(await runSchedule(node, 's'), 's')
}

async function main() {
  const node = await connect(testUrl({ fireSchedules: true }), {
    group: 'forms',
    onLog: ({ level, message }) => level === 'error' && console.error(message),
  })
  await scheduleSets(node)
  await node.close()
  await helpers()
}

main().then(() => console.log('done'))
