// Starts work of every kind, then ends in the way that the first argument names.
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, Worker } from 'node:worker_threads'

const [ending, group] = process.argv.slice(2)
const startWorker = ending => new Worker(new URL(import.meta.url), { argv: [ending, group] })

async function startWork() {
  // In the worker scenarios, the main thread must not load the addon, which would pin it.
  const { ClosedError, connect } = await import('coordinator-fleet')
  const node = await connect(process.env.DATABASE_URL, { group, ttl: 30_000 })
  const tick = async lease => {
    for await (const _ of lease.every(1)) lease.check()
  }
  const repeat = async action => {
    try {
      while (!node.health().draining) await action()
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error
    }
  }
  node.election('leader', tick)
  node.shards('orders', { count: 2 }, tick)
  node.schedule('@every 1s', { name: 'job' }, tick)
  const messages = await node.subscribe('news')
  repeat(() => messages.next())
  repeat(() => node.publish('news', 'hello'))
  repeat(() => node.lock('busy', () => {}))
  await new Promise(resolve => node.lock('held', held => (resolve(), tick(held))))
  // Vary which operations are in flight.
  await sleep(Math.random() * 20)
  return node
}

async function terminateWorker(ending) {
  const worker = startWorker(ending)
  await once(worker, 'message')
  await worker.terminate()
}

const endings = {
  close: () => startWork().then(node => node.close()),
  exit: () => startWork().then(() => process.exit(3)),
  throw: () =>
    startWork().then(() =>
      setImmediate(() => {
        throw new Error('uncaught')
      }),
    ),
  interrupt: () => startWork().then(() => process.kill(process.pid, 'SIGINT')),
  wait: () => startWork().then(() => parentPort.postMessage('ready')),
  async spin() {
    const held = await (await startWork()).lock('spin')
    await held.release()
    parentPort.postMessage('ready')
    // Termination interrupts a call that is throwing from the addon. Node can drop a termination when
    // any native function throws, even its own, and then only stops the worker in its event loop.
    for (;;) {
      for (let i = 0; i < 1000; i++) await (async () => held.progress())().catch(() => {})
      await new Promise(setImmediate)
    }
  },
  terminate: () => terminateWorker('wait'),
  exitWithWorker: () => once(startWorker('wait'), 'message').then(() => process.exit(3)),
  async manyWorkers() {
    for (let round = 0; round < 4; round++) {
      await Promise.all([
        terminateWorker('wait'),
        terminateWorker('spin'),
        once(startWorker('exit'), 'exit'),
        once(startWorker('throw'), 'error'),
      ])
    }
  },
}
await endings[ending]()
