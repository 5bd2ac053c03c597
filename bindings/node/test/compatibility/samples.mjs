// Gets a real value of each type that the package returns. Most of these types aren't exported at
// run time, and their fields only exist on instances.
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'

/** @import * as Package from 'coordinator-fleet' */
/** @import * as Nest from 'coordinator-fleet/nestjs' */

const DEADLINE = 45_000
// The node would warn that the work returns immediately.
const OPTIONS = { group: 'samples', logger: { error: console.error, warn() {} } }

/** @typedef {(file: string) => any} Internal Loads a module that the package doesn't export. */
/** @typedef {typeof Package & typeof Nest} Exports */

/** @type {Record<string, (node: Package.Node, api: Exports, internal: Internal) => unknown>} */
const SAMPLES = {
  Node: node => node,
  Health: node => node.health(),
  Member: node => first(node.watchMembers(), members => members[0]),
  Lock: node => node.lock('lock', held => held),
  LeaseLostError: async node => (await node.lock('lost', held => held)).signal.reason,
  Permit: node => node.semaphore('permit', 1, permit => permit),
  MultiLock: node => node.locks(['one', 'two'], held => held),
  Leadership: node => node.leadership('leadership'),
  Service: node => node.election('service', () => {}),
  Lease: node => new Promise(resolve => node.election('lease', resolve)),
  ScheduledRun: node => new Promise(resolve => node.schedule('@every 1s', { name: 'a' }, resolve)),
  CheckpointedLease: node => new Promise(resolve => node.shards('base', { count: 1 }, resolve)),
  Shard: node => new Promise(resolve => node.shards('shard', { count: 1 }, resolve)),
  DenseShard: node => new Promise(resolve => node.denseShards('dense', resolve)),
  Item: node => new Promise(resolve => node.items('item', ['a'], resolve)),
  // Only Postgres yields batches.
  Batch: (_node, _api, internal) => new (internal('batches.js').Batch)(),
  CoordinatorModule: (_, api) => new api.CoordinatorModule(),
  ConfiguredModule: (_, api) => api.CoordinatorModule.forRoot({ url: 'memory:', group: 'nest' }),
  Stream: node => node.subscribe('stream'),
  Term(node) {
    node.election('term', term => term.waitForDrain())
    return first(node.watchLeader('term'), term => term)
  },
  async LogRecord(_, api) {
    let record
    const onLog = (/** @type {Package.LogRecord} */ it) => (record = it)
    const node = await api.connect(`memory:${randomUUID()}`, { group: 'log', debug: true, onLog })
    await node.close()
    return record
  },
  async Owner(node) {
    await new Promise(resolve => node.election('owner', term => (resolve(0), term.waitForDrain())))
    return node.leaderOf('owner')
  },
  ScheduleReport: node => reportAfterRun(node, 'report'),
  RunRecord: async node => (await reportAfterRun(node, 'record')).runs[0],
  async Message(node) {
    const messages = await node.subscribe('message')
    await node.publish('message', '')
    return first(messages, it => it)
  },
  async Gap(node) {
    const messages = await node.subscribe('gap', { capacity: 1 })
    for (let i = 0; i < 50; i++) await node.publish('gap', '')
    return first(messages, it => it.type === 'gap' && it)
  },
}

/**
 * Returns the outcome of getting each sample, by the name of its type.
 *
 * @param {Exports} api The exports of both entry points.
 * @param {Internal} internal
 */
export async function samples(api, internal) {
  // A failure must not hide the other checks' reports, which usually explain it.
  const connecting = (async () => api.connect(`memory:${randomUUID()}`, OPTIONS))()
  const deadline = sleep(DEADLINE, 0, { ref: false }).then(() => Promise.reject('timed out'))
  const results = await Promise.allSettled(
    Object.values(SAMPLES).map(get =>
      Promise.race([connecting.then(node => get(node, api, internal)), deadline]),
    ),
  )
  await Promise.allSettled([connecting.then(node => node.close())])
  return new Map(Object.keys(SAMPLES).map((name, i) => [name, results[i]]))
}

/**
 * @param {Package.Node} node
 * @param {string} name
 */
async function reportAfterRun(node, name) {
  await new Promise(resolve => node.schedule('@every 1s', { name }, resolve))
  return node.scheduleReport(name)
}

/**
 * @template T
 * @param {AsyncIterable<T>} stream
 * @param {(item: T) => unknown} select
 */
async function first(stream, select) {
  for await (const item of stream) {
    const selected = select(item)
    if (selected) return selected
  }
  throw new Error('the stream ended')
}
