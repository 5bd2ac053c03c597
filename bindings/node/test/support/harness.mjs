import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test as nodeTest } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'

import { connect } from 'coordinator-fleet'

export const ROOT = fileURLToPath(new URL('../..', import.meta.url))
export const SHORT_TTL = 2000
export const LONG_TTL = 30_000
/** A lease with `LONG_TTL` can't expire this soon, so a takeover proves that it was released. */
export const PROMPTLY = { timeout: 15_000 }

export const unique = () => `node_${randomBytes(6).toString('hex')}`
export const setting = name => process.env[`COORDINATOR_TEST_${name}`]

/** Declares a test that receives a `Fixture`. `needs` names a required `setting`. */
export function test(name, ...rest) {
  const body = rest.pop()
  const { needs, timeout = 90_000 } = rest[0] ?? {}
  const missing = needs && !setting(needs) && `COORDINATOR_TEST_${needs} is not set`
  nodeTest(name, { timeout, skip: !process.env.CI && missing }, async context => {
    if (missing) throw new Error(missing)
    const fixture = new Fixture()
    context.after(() => fixture.cleanUp(context))
    await body(fixture)
    fixture.hasPassed = true
  })
}

/** Owns a test's nodes, processes and files. */
class Fixture {
  url = `memory:${unique()}`
  logs = []
  hasPassed = false
  #cleanups = []

  defer(cleanup) {
    this.#cleanups.unshift(cleanup)
  }

  async cleanUp(context) {
    if (!this.hasPassed) context.diagnostic(this.logs.slice(-40).join('\n'))
    for (const cleanup of this.#cleanups) await cleanup()
  }

  async connect({ url = this.url, ...options } = {}) {
    const log = level => message => this.logs.push(`${level}: ${message}`)
    const logger = { error: log('error'), warn: log('warn') }
    const node = await connect(url, { group: 'test', ttl: LONG_TTL, logger, ...options })
    this.defer(() => (node.close(), node.closed))
    return node
  }

  logged(pattern) {
    return until(() => this.logs.find(line => pattern.test(line)))
  }

  directory(parent = tmpdir()) {
    const path = mkdtempSync(join(parent, 'coordinator-'))
    this.defer(() => rmSync(path, { recursive: true }))
    return path
  }

  /** Starts Node with this test's store in `DATABASE_URL`, and collects its output. */
  spawn(args, env, cwd = ROOT) {
    const child = spawn(process.execPath, args, {
      cwd,
      env: { ...process.env, DATABASE_URL: this.url, ...env },
    })
    const [lines, errors] = [child.stdout, child.stderr].map(input => {
      const collected = []
      createInterface({ input }).on('line', line => {
        collected.push(line)
        this.logs.push(`process ${child.pid}: ${line}`)
      })
      return collected
    })
    const exited = once(child, 'close').then(([code, signal]) => code ?? signal)
    this.defer(() => (child.kill('SIGKILL'), exited))
    const printed = pattern => until(() => lines.find(line => pattern.test(line)))
    return Object.assign(child, { lines, errors, exited, printed })
  }

  eval(source) {
    return this.spawn(['--input-type=module', '--eval', source])
  }
}

/** Waits for `condition` to return a truthy value, and returns it. */
export async function until(condition) {
  const deadline = performance.now() + 45_000
  while (performance.now() < deadline) {
    const value = await condition()
    if (value) return value
    await sleep(10)
  }
  throw new Error(`timed out waiting for ${condition}`)
}

/** Returns a promise with a `resolve` method. */
export function gate() {
  const { promise, resolve } = Promise.withResolvers()
  return Object.assign(promise, { resolve })
}

export async function aborted(signal) {
  if (!signal.aborted) await once(signal, 'abort')
  return signal.reason
}

/** Returns the next item that matches, and leaves the stream open. */
export async function next(stream, matches = () => true) {
  for (;;) {
    const { done, value } = await stream.next()
    if (done) throw new Error('the stream ended')
    if (matches(value)) return value
  }
}

/** Blocks the event loop without using the CPU. */
export function block(milliseconds) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds)
}

/** Runs a service's work once, in a way that lets its assertions fail the test. */
export function firstResult(start, work) {
  let result
  return new Promise((resolve, reject) => {
    const service = start(async lease => {
      await (result ??= (async () => work(lease))().then(resolve, reject))
      await lease.waitForDrain()
    })
    service.done.catch(reject)
  })
}
