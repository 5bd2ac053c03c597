// Acquires one lease of each kind, then hangs until it receives a byte on standard input.
import { readSync, writeSync } from 'node:fs'

import { connect } from 'coordinator-fleet'

const print = line => writeSync(1, `${line}\n`)
const node = await connect(process.env.DATABASE_URL, { group: 'test', ttl: 2000, stallLimit: 2000 })
const started = new Set()
let hasHung = false

const work = kind => async lease => {
  if (hasHung) print(`regained ${kind}`)
  const { signal } = lease
  signal.addEventListener('abort', () => print(`lost ${kind}`))
  if (!hasHung && started.add(kind).size === 5) {
    hasHung = true
    print('hanging')
    readSync(0, Buffer.alloc(1))
  }
  await lease.waitForDrain()
}

node.election('leader', work('election'))
node.shards('orders', { count: 1, gracePeriod: 0 }, work('shard'))
node.items('tenants', ['acme'], { gracePeriod: 0 }, work('item'))
node.schedule('@every 1s', { name: 'job' }, work('schedule'))
await node.lock('lock', work('lock')).catch(() => node.lock('lock', work('lock')))
