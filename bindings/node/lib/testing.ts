// Helpers for unit tests. They work with any test runner, and with fake timers.
import { randomUUID } from 'node:crypto'

import type { Grant } from './bridge.js'
import { connect, MANUAL_STORE } from './connect.js'
import { InvalidError } from './errors.js'
import type { Node } from './node.js'
import type { ConnectOptions } from './options.js'

/** Options for `testUrl` and `testNode`. */
export interface TestOptions {
  /**
   * Whether schedules call their work when it is due, and not only when the test runs them.
   * Defaults to `true`. Most unit tests should turn it off.
   */
  fireSchedules?: boolean
  /** Whether messages are stored, as with `durable=true` on Postgres. Defaults to `false`. */
  durable?: boolean
}

/** Returns the URL of a new, empty memory store. There, `fence` only checks the lease. */
export function testUrl({ fireSchedules = true, durable = false }: TestOptions = {}): string {
  const url = (fireSchedules ? 'memory:test-' : MANUAL_STORE) + randomUUID()
  return durable ? `${url}?durable=true` : url
}

/** Connects a node to its own memory store. Close it at the end of the test. */
export function testNode(options?: Partial<ConnectOptions> & TestOptions): Promise<Node> {
  const { fireSchedules = true, durable = false, ...rest } = options ?? {}
  return connect(testUrl({ fireSchedules, durable }), { group: 'test', ...rest })
}

/**
 * Calls a schedule's callback now, and returns or throws what it does. The callback gets a real
 * lease, and `due` defaults to the current time. For a row of a set, pass `SET/ROW`.
 */
export async function runSchedule(
  node: Node,
  name: string,
  { due = new Date() }: { due?: Date } = {},
): Promise<unknown> {
  const { bridge } = node
  const [, set = '', row = ''] = /^(.*?)\/(.+)/s.exec(name) ?? []
  const single = bridge.services.get(`schedule/${name}`)
  const service = single ?? bridge.services.get(`schedules/${set}`)
  if (!service) throw new InvalidError(`this node has no schedule named \`${name}\``)
  const acquire = { kind: 'lock', name: `test-run/${name}`, wait: true }
  const lock = (await bridge.run({ acquire })) as Grant
  const run = { name: single ? name : row, due: due.getTime(), attempt: 1, manual: true }
  return await service.runOnce({ ...lock, ...run })
}

/**
 * Ends the node's leases of a lock, election, schedule, keyspace or item set, as a takeover would.
 * When this returns, their signals have aborted, and their `token` and `check` throw.
 */
export function loseLease(node: Node, name: string): void {
  node.bridge.call({ lose_lease: { name } })
  node.bridge.poll()
}

/**
 * Deletes all durable messages in the node's memory store, as if their retention period had passed.
 * A subscriber that resumes from a cursor then receives a gap if it has missed any.
 */
export function expireMessages(node: Node): void {
  node.bridge.call('expire_messages')
}
