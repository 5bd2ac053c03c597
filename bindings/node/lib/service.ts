import { AsyncResource } from 'node:async_hooks'

import { callback } from './arguments.js'
import { type Bridge, type Grant, MAX_DELAY, type Request } from './bridge.js'
import { ClosedError, TimeoutError } from './errors.js'
import { Lease, type Work } from './lease.js'
import { stackTrace, summarize } from './logger.js'

interface Definition {
  /** Names the service in logs. */
  label: string
  request: Request
  leaseType: typeof Lease
  work: unknown
  drainTimeout: number
  listItems?: () => Promise<string[]>
}

/** An election, schedule, keyspace or item set that runs in the background. */
export class Service implements AsyncDisposable {
  /**
   * Resolves once the service and its work have stopped. Rejects if the service can't run, for
   * example because the fleet uses another shard count. That failure is also logged, so ignoring
   * this promise doesn't cause an unhandled rejection. Errors thrown by the work don't reject it.
   */
  readonly done: Promise<void>
  readonly #bridge: Bridge
  readonly #definition: Definition
  readonly #id: number
  readonly #running = new Set<Promise<void>>()

  /** @internal */
  constructor(bridge: Bridge, definition: Definition) {
    const { label, request, work, listItems } = definition
    callback(work, 'work')
    this.#bridge = bridge
    this.#definition = definition
    let end!: (error?: unknown) => void
    const ended = new Promise(resolve => (end = resolve))
    const inContext = captureContext()
    this.#id = bridge.start(
      { serve: request },
      { resolve: () => end(), reject: end, work: grant => inContext(() => this.#spawn(grant)) },
    )
    if (listItems) {
      bridge.callbacks.set(this.#id, { name: `listing ${label}`, get: () => inContext(listItems) })
    }
    this.done = ended.then(error => this.#end(error))
    this.done.catch(() => undefined)
  }

  /**
   * Stops the service on this member, and waits for `done`. A scheduled run finishes first. Other
   * work loses its lease immediately; to let it drain instead, close the node.
   *
   * Don't await this in the service's own work. Ignoring it doesn't cause an unhandled rejection.
   *
   * @throws {TimeoutError} If work is still running after the `drainTimeout`. The service still
   *   stops when that work ends; await `done` to wait without a limit.
   */
  stop(): Promise<void> {
    this.#bridge.call({ cancel: { id: this.#id } })
    const { label, drainTimeout } = this.#definition
    // Without a limit, work that awaits its own stop would hold its lease forever.
    const stopped = new Promise<void>((resolve, reject) => {
      const message =
        `${label} is still running after the drain timeout; ` +
        `its callback must return when its signal aborts, and must not await \`stop\` itself`
      const expire = () => reject(new TimeoutError(message))
      const timer = setTimeout(expire, Math.min(drainTimeout, MAX_DELAY)).unref()
      void this.done.then(resolve, reject).finally(() => clearTimeout(timer))
    })
    stopped.catch(() => undefined)
    return stopped
  }

  /** Stops the service at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  #spawn(grant: Grant): void {
    const run = this.#run(new this.#definition.leaseType(this.#bridge, grant))
    this.#running.add(run)
    void run.finally(() => this.#running.delete(run))
  }

  async #run(lease: Lease): Promise<void> {
    const work = this.#definition.work as Work<Lease>
    let failure
    try {
      lease.check()
      await work(lease)
    } catch (error) {
      if (!lease.isInterruption(error)) {
        failure = summarize(error)
        this.#bridge.log('error', `work on \`${lease.key}\` threw ${stackTrace(error)}`)
      }
    } finally {
      lease.finish(failure)
    }
  }

  async #end(error: unknown): Promise<void> {
    const hasFailed = error instanceof Error && !(error instanceof ClosedError)
    if (hasFailed) this.#bridge.log('error', `${this.#definition.label} stopped: ${error.message}`)
    this.#bridge.callbacks.delete(this.#id)
    await Promise.all(this.#running)
    if (hasFailed) throw error
  }
}

/** Captures the async context. Each call gets a copy, so `enterWith` can't affect other work. */
function captureContext(): <T>(call: () => T) => T {
  const context = new AsyncResource('CoordinatorService')
  return call => context.runInAsyncScope(() => AsyncResource.bind(call)())
}

/** One attempt at a scheduled job. */
export class ScheduledRun extends Lease {
  /** When the run was due, by the store's clock. Retries have the same due time. */
  readonly due: Date
  /** The attempt number, starting at 1. */
  readonly attempt: number
  /** Whether an operator started the run with `coordinator schedule run`. */
  readonly manual: boolean

  /** @internal */
  constructor(bridge: Bridge, grant: Grant) {
    super(bridge, grant)
    const run = grant as Grant & { due: number; attempt: number; manual: boolean }
    this.due = new Date(run.due)
    this.attempt = run.attempt
    this.manual = run.manual
  }
}
