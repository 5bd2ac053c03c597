// Calls that compile and run with 0.1.2. Most of them depend on type inference, and together they
// pass every option.
import { deepEqual, equal, ok, rejects, throws } from 'node:assert/strict'

import * as fleet from 'coordinator-fleet'
import { connect, InvalidError, LeaseLostError, Node } from 'coordinator-fleet'
import type { Gap, Item, Lease, Lock, LockOptions, Message, Permit, Work } from 'coordinator-fleet'
import type { Client, PoolClient } from 'pg'

declare const exact: unique symbol
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
interface Exactly<Actual, Expected> {
  [exact]: [Actual, Expected]
}

/** `infers(value).as<T>()` compiles only if the value's type is exactly `T`. */
function infers<A>(_value: A) {
  return { as<E>(this: Same<A, E> extends true ? unknown : Exactly<A, E>) {} }
}

const { signal } = new AbortController()

/** These calls need Postgres, so they are only compiled. */
export async function onPostgres(node: Node, client: Client | PoolClient) {
  await node.subscribe('t', { start: 'oldest' })
  await node.subscribe('t', { start: { after: 'cursor' } })
  await node.lock('a', held => held.fence(client))
  node.shards('a', async shard => {
    await shard.saveIn(client, ((await shard.loadIn<number>(client)) ?? 0) + 1)
  })
}

async function locks(node: Node) {
  const token = await node.lock('a', held => held.token)
  infers(token).as<number>()
  const options = { timeout: 60_000, ttl: 30_000, stallLimit: 120_000, signal }
  const keys = await Promise.all([
    node.lock('a', options, async ({ key }) => key),
    node.readLock('b', options, held => [held.key]),
    node.semaphore('c', 1, options, async permit => (infers(permit).as<Permit>(), permit.slot)),
  ])
  infers(keys).as<[string, string[], number]>()
  equal(keys[2], 0)

  // Work can take a base class of its lease, or nothing.
  const shared: Work<Lease, string> = lease => lease.key
  infers(await node.writeLock('b', options, shared)).as<string>()
  infers(await node.lock<number | null>('a', () => null)).as<number | null>()

  let released: Lock
  {
    const absent: LockOptions | undefined = undefined
    await using held = await node.lock('a', absent)
    infers(held).as<Lock>()
    released = held
    const taken = await node.tryLock('a', { ttl: 30_000, stallLimit: 120_000, signal }, () => true)
    infers(taken).as<boolean | null>()
    equal(taken, null)
    await rejects(node.lock('a', { timeout: 0 }), fleet.TimeoutError)
  }
  throws(
    () => released.check(),
    error => error instanceof LeaseLostError && error.reason === 'released',
  )

  // These types come from the last overload.
  const parameters: Parameters<Node['lock']> = ['a', { timeout: 60_000 }]
  const last: Awaited<ReturnType<Node['lock']>> = await node.lock(...parameters)
  await last.release()
}

async function streams(node: Node) {
  const options = { start: undefined, othersOnly: false, capacity: 8, channel: false, signal }
  await using messages = await node.subscribe('t', options)
  await node.publish('t', '{"n":1}', { channel: false })
  await node.publish('t', Buffer.from('2'))
  for await (const incoming of messages) {
    infers(incoming).as<Message | Gap>()
    if (incoming.type === 'gap') throw new Error(incoming.cause)
    deepEqual([incoming.json(), incoming.origin], [{ n: 1 }, node.id])
    break
  }
  for await (const members of node.watchMembers({ signal })) {
    if (members.length === 0) continue
    const [{ id, zone, weight, metadata }] = members
    deepEqual([id, zone, weight, metadata.role], ['one', 'a', 2, 'test'])
    break
  }
}

async function services(node: Node) {
  const limits = { drainTimeout: 10_000, stallLimit: 120_000 }
  node.election('e', { ttl: 30_000, priority: 1, ...limits }, term => term.waitForDrain())

  const schedule = {
    name: 's',
    timeZone: 'Europe/Berlin',
    timeout: 60_000,
    skipAfter: 60_000,
    jitter: 10,
    retries: 1,
    retryDelay: 1000,
    retryInterrupted: true,
    spread: false,
  } as const
  const due = new Promise<Date>(resolve => {
    node.schedule('@every 1s', schedule, run => resolve(run.due))
  })

  const position = new Promise(resolve => {
    node.shards('k', { count: 1, gracePeriod: 1000, ...limits }, async shard => {
      const untyped = await shard.load()
      infers(untyped).as<unknown>()
      const offset: number = (await shard.load()) ?? 0
      await shard.save({ offset: offset + 1 })
      resolve((await shard.load<{ offset: number }>())?.offset)
    })
  })

  const options = { refreshEvery: 5000, gracePeriod: 1000, ...limits }
  const items = await Promise.all([
    new Promise<Item>(resolve => node.items('i', ['fixed'] as const, resolve)),
    new Promise<Item>(resolve => node.items('j', new Map([['key', 1]]).keys(), resolve)),
    new Promise<Item>(resolve => node.items('l', async () => new Set(['set']), options, resolve)),
  ])
  deepEqual(
    items.map(item => item.name),
    ['fixed', 'key', 'set'],
  )
  ok((await due) instanceof Date)
  equal(await position, 1)

  for await (const term of node.watchLeader('e', { signal })) {
    if (term?.leader === node.id) break
  }
}

async function main() {
  const node = await connect(new URL('memory:'), {
    group: 'forms',
    member: 'one',
    metadata: { role: 'test' },
    zone: 'a',
    weight: 2,
    ttl: 30_000,
    drainTimeout: 10_000,
    waitForStore: 60_000,
    stallLimit: 120_000,
    keepHistory: true,
    drainOnRequest: true,
    credentials: undefined,
    logger: { error: message => console.error(message.trim()), warn: console.error },
    debug: false,
    signal,
  })
  ok(node instanceof Node)
  await locks(node)
  await streams(node)
  await services(node)
  await rejects(connect('memory:', { group: '' }), InvalidError)

  const statuses = { joining: 503, member: 200, left: 503 }
  equal(statuses[node.health().membership], 200)
  await node.close()
  equal(node.health().membership, 'left')
  await rejects(node.lock('a'), fleet.ClosedError)
}

export const logins: fleet.ConnectOptions[] = [
  { group: 'a', credentials: () => 'password', logger: console },
  { group: 'a', credentials: async () => ({ user: 'user', password: 'password' }) },
]

main().then(() => console.log('done'))
