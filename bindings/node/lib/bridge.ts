import { scheduler } from 'node:timers/promises'

import { addon, type NativeBridge } from './addon.js'
import { ClosedError, type Failure, fromAddon, fromFailure, withOptionNames } from './errors.js'
import { type Log, type LogRecord, stackTrace, summarize } from './logger.js'

/** The longest delay that Node's timers support. */
export const MAX_DELAY = 2 ** 31 - 1

/** A request, as defined in the bridge's `protocol.rs`. */
export type Request = string | Record<string, unknown>

/** The fields that the bridge reports for every lease. */
export interface Grant {
  handle: number
  key: string
  service?: string
}

/** Receives an operation's events. */
interface Handler {
  resolve: (value: unknown, payloads: Buffer[]) => void
  reject: (error: unknown) => void
  work?: (grant: Grant) => void
}

type Event =
  | { type: 'done'; id: number; value: unknown }
  | { type: 'failed'; id: number; error: Failure }
  | { type: 'work'; service: number; lease: Grant }
  | { type: 'lost'; lease: number; error: Failure }
  | { type: 'callback'; id: number; owner: number }
  | ({ type: 'log' } & LogRecord)

const running = new Set<NativeBridge>()

/** Node skips the addon's cleanup hook after `process.exit()` or an uncaught exception. */
function stopAll(): void {
  for (const native of running) native.stop()
}

/** Sends requests to the node's thread, and dispatches its events. */
export class Bridge {
  readonly log: Log
  /** The user's credential and item callbacks, by operation. */
  readonly callbacks = new Map<number, { name: string; get: () => unknown }>()
  /** The services that haven't ended, by name. */
  readonly services = new Map<string, { runOnce: (grant: Grant) => Promise<unknown> }>()
  readonly #native: NativeBridge
  readonly #handlers = new Map<number, Handler>()
  /** The loss listener of each lease whose work is still running. */
  readonly #leases = new Map<number, (error: Error) => void>()
  #isClosed = false

  constructor(log: Log) {
    this.log = log
    // Node runs up to 1,000 thread-safe calls in a row. Dispatching from them directly would let
    // busy workers starve timers, signals and I/O. Unlike `setImmediate`, `yield` is never faked.
    this.#native = translate(() => new addon.Bridge(() => void scheduler.yield().then(this.poll)))
    if (running.size === 0) process.on('exit', stopAll)
    running.add(this.#native)
  }

  /** Starts an operation, and returns its handle. */
  start(operation: Request, handler: Handler, payload?: Uint8Array): number {
    if (this.#isClosed) throw new ClosedError()
    const id = translate(() => this.#native.start(JSON.stringify(operation), payload))
    this.#handlers.set(id, handler)
    return id
  }

  /** Runs an operation. If `signal` aborts first, cancels it and rejects with the reason. */
  run(operation: Request, signal?: AbortSignal, started?: (id: number) => void): Promise<unknown> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted()
      const handler = { resolve, reject }
      const id = this.start(operation, handler)
      if (signal) this.#cancelOnAbort(id, handler, signal)
      started?.(id)
    })
  }

  /** Makes a request that needs no I/O. */
  call(call: Request): unknown {
    return JSON.parse(translate(() => this.#native.call(JSON.stringify(call))))
  }

  /** Returns a lease's token, or throws if the lease has ended. */
  token(lease: number): number {
    return translate(() => this.#native.token(lease))
  }

  /** Returns whether the first of a stream's `unread` items may start. If so, it must start. */
  advance(stream: number, lease: number, unread: number): boolean {
    return translate(() => this.#native.advance(stream, lease, unread))
  }

  /** Registers a lease. The thread won't stop, which would release it, before `untrack`. */
  track(lease: number, onLost: (error: Error) => void): void {
    this.#leases.set(lease, onLost)
  }

  /** Unregisters a lease whose work has stopped. */
  untrack(lease: number): void {
    this.#leases.delete(lease)
    this.#stopIfIdle()
  }

  /** Fails the pending operations, and lets the process exit. */
  close(): void {
    this.#isClosed = true
    this.poll()
    for (const id of this.#handlers.keys()) this.#takeHandler(id)?.reject(new ClosedError())
    this.#native.unref()
    this.#stopIfIdle()
  }

  #stopIfIdle(): void {
    if (!this.#isClosed || this.#leases.size > 0) return
    this.#native.stop()
    running.delete(this.#native)
    if (running.size === 0) process.off('exit', stopAll)
  }

  #cancelOnAbort(id: number, { resolve, reject }: Handler, signal: AbortSignal): void {
    const abort = () => {
      this.call({ cancel: { id } })
      this.#takeHandler(id)?.reject(signal.reason)
    }
    signal.addEventListener('abort', abort)
    // Remove the listener synchronously, because a later `cancel` would release the caller's lease.
    this.#handlers.set(id, {
      resolve(value, payloads) {
        signal.removeEventListener('abort', abort)
        resolve(value, payloads)
      },
      reject(error) {
        signal.removeEventListener('abort', abort)
        reject(error)
      },
    })
  }

  /** Dispatches the queued events. */
  readonly poll = (): void => {
    for (const { json, payloads } of this.#native.takeEvents()) {
      this.#dispatch(JSON.parse(json) as Event, payloads)
    }
  }

  #dispatch(event: Event, payloads: Buffer[]): void {
    switch (event.type) {
      case 'done':
        this.#takeHandler(event.id)?.resolve(event.value, payloads)
        break
      case 'failed':
        this.#takeHandler(event.id)?.reject(fromFailure(event.error))
        break
      case 'work': {
        const work = this.#handlers.get(event.service)?.work
        if (work) work(event.lease)
        else this.call({ finish: { lease: event.lease.handle, error: 'the service has stopped' } })
        break
      }
      case 'lost':
        this.#leases.get(event.lease)?.(fromFailure(event.error))
        break
      case 'callback':
        void this.#reply(event.id, event.owner)
        break
      case 'log':
        this.log(event.level, withOptionNames(event.message), event.fields)
    }
  }

  #takeHandler(id: number): Handler | undefined {
    const handler = this.#handlers.get(id)
    this.#handlers.delete(id)
    return handler
  }

  async #reply(id: number, owner: number): Promise<void> {
    const callback = this.callbacks.get(owner)
    try {
      this.call({ reply: { id, value: await callback?.get() } })
    } catch (error) {
      this.log('error', `${callback?.name ?? 'a callback'} failed: `, {}, stackTrace(error))
      this.call({ reply: { id, error: summarize(error) } })
    }
  }
}

function translate<T>(call: () => T): T {
  try {
    return call()
  } catch (error) {
    throw fromAddon(error)
  }
}
