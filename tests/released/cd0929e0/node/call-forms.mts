// Calls that 0.1.5 added. Most of them depend on type inference, and together they pass every new
// option.
import { equal, ok, rejects, throws } from 'node:assert/strict'

import { InvalidError, validateSchedule } from 'coordinator-fleet'
import type { Gap, Message, Node, Stream } from 'coordinator-fleet'
import { expireMessages, testNode, testUrl } from 'coordinator-fleet/testing'

declare const exact: unique symbol
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
interface Exactly<Actual, Expected> {
  [exact]: [Actual, Expected]
}

/** `infers(value).as<T>()` compiles only if the value's type is exactly `T`. */
function infers<A>(_value: A) {
  return { as<E>(this: Same<A, E> extends true ? unknown : Exactly<A, E>) {} }
}

async function leases(node: Node) {
  await node.publish('orders', 'expired')
  expireMessages(node)
  await node.publish('orders', 'kept')
  await node.lock('a', async lease => {
    // The stream keeps its item type.
    const messages = lease.untilDrain(await node.subscribe('orders', { start: 'oldest' }))
    infers(messages).as<Stream<Message | Gap>>()
    for await (const message of messages) {
      ok(message.type === 'message')
      equal(String(message.payload), 'kept')
      break
    }

    // The memory store has no tables.
    const bound = lease.waitForRows('events', { after: 0 })
    infers(bound).as<Promise<bigint | null>>()
    await rejects(bound, InvalidError)
    await rejects(lease.waitForRows('events', { after: 0n, column: 'seq' }), InvalidError)
  })
}

async function scheduleSets(node: Node) {
  const rows = () => [{ name: 'acme', cron: '@every 1s' }]
  const name = await new Promise<string>(resolve => {
    node.schedules('reports', rows, { keepRemoved: 60_000, concurrency: 2 }, run => resolve(run.name))
  })
  equal(name, 'acme')

  validateSchedule('@daily')
  validateSchedule('0 3 * * *', 'Europe/Berlin')
  throws(() => validateSchedule('61 * * * *', null), InvalidError)
}

async function main() {
  infers(testUrl({ durable: true })).as<string>()
  await using node = await testNode({ durable: true })
  await leases(node)
  await scheduleSets(node)
}

main().then(() => console.log('done'))
