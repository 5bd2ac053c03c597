// Calls that 0.1.3 added. Most of them depend on type inference, and together they pass every new
// option.
import { deepEqual, equal, ok, rejects } from 'node:assert/strict'

import { connect, LeaseLostError } from 'coordinator-fleet'
import type { DenseShard, Lease, MultiLock, Node, Owner, RunRecord } from 'coordinator-fleet'
import { loseLease, runSchedule, testNode, testUrl } from 'coordinator-fleet/testing'

declare const exact: unique symbol
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
interface Exactly<Actual, Expected> {
  [exact]: [Actual, Expected]
}

/** `infers(value).as<T>()` compiles only if the value's type is exactly `T`. */
function infers<A>(_value: A) {
  return { as<E>(this: Same<A, E> extends true ? unknown : Exactly<A, E>) {} }
}

/** These calls need a database, so they are only compiled. */
export async function withAnOrm(node: Node, raw: (sql: string) => Promise<object[]>) {
  await node.lock('a', held => held.fence(sql => raw(sql)))
  node.shards('a', async shard => shard.saveIn(raw, await shard.loadIn<number>(raw)))
}

async function locks(node: Node) {
  const token = await node.locks(['a', 'b'] as const, both => both.tokenOf('b'))
  infers(token).as<number>()
  {
    await using both = await node.locks(['a', 'b'], { timeout: 60_000, surviveRestarts: false })
    infers(both).as<MultiLock>()
  }
  equal(await node.semaphore('c', 2, { allowOtherLimits: true }, permit => permit.slot < 2), true)
}

async function services(node: Node) {
  const shard = await new Promise<DenseShard>(resolve => {
    node.denseShards('d', { gracePeriod: 1000, replace: true }, it => {
      resolve(it)
      return it.waitForDrain()
    })
  })
  deepEqual([shard.index, shard.count, shard.owns('key')], [0, 1, true])
  infers(await node.ownerOf('d', 'key')).as<Owner | null>()

  {
    await using leadership = node.leadership('e', { ttl: 30_000, priority: 1 })
    infers(leadership.term).as<Lease | null>()
    for await (const term of node.watchLeader('e', { initial: true })) if (term) break
    equal((await node.leaderOf('e'))?.id, node.id)
  }

  const vote = { voters: [node.id], ttl: 2000 }
  const election = node.election('v', vote, term => term.waitForDrain())
  await node.watchLeader('v', vote)[Symbol.asyncDispose]()
  await election.stop({ drain: false })

  const options = { retryUnknown: true, description: 'A', keepRuns: 5, finishTimeout: 10_000 }
  await new Promise(resolve => node.schedule('@every 1s', { name: 's', ...options }, resolve))
  await node.pauseSchedule('s')
  infers(await node.runSchedule('s')).as<Date>()
  const report = await node.scheduleReport('s')
  infers(report.runs).as<RunRecord[]>()
  ok(report.paused && report.runs[0].due instanceof Date)
  await node.resumeSchedule('s')
}

async function helpers() {
  await using node = await testNode({ member: 'one' })
  node.schedule('@yearly', { name: 's' }, run => run.due.getUTCFullYear())
  equal(await runSchedule(node, 's', { due: new Date('2030-06-01') }), 2030)
  const lost = node.lock('a', held => {
    loseLease(node, 'a')
    held.check()
  })
  await rejects(lost, LeaseLostError)
}

async function main() {
  const node = await connect(testUrl(), {
    group: 'forms',
    background: false,
    abandonAfter: 60_000,
    metrics: true,
    aroundRun: (lease, run) => (infers(lease).as<Lease>(), run()),
    onLog: ({ level, message }) => level === 'error' && console.error(message),
  })
  await locks(node)
  await services(node)
  ok(node.metrics().includes('coordinator_'))
  deepEqual(node.health().stuck, [])
  await node.close()
  await helpers()
}

main().then(() => console.log('done'))
