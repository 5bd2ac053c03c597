// Tracks which callbacks the current code belongs to, so that streams can follow their leases.
import { AsyncLocalStorage } from 'node:async_hooks'
import { setMaxListeners } from 'node:events'

/**
 * How long a read waits for a callback that has lost its lease to return. The reader may be a cache
 * that the callback merely started, and an error would end its loop for good.
 */
const GRACE_PERIOD = 1000

/** What a callback needs from its lease. */
interface Held {
  readonly signal: AbortSignal
  readonly isReleased: boolean
  check(): void
}

const storage = new AsyncLocalStorage<readonly Callback[]>()

/** One call of the user's work under a lease. */
export class Callback {
  readonly lease: Held
  #isRunning = true
  #waiters?: Set<() => void>

  private constructor(lease: Held) {
    this.lease = lease
  }

  /** Calls `work`, whose async context then belongs to this callback and to those in `outer`. */
  static async run<L extends Held>(
    work: (lease: L) => unknown,
    lease: L,
    outer: readonly Callback[] = [],
  ): Promise<unknown> {
    const callback = new Callback(lease)
    try {
      return await storage.run([...outer, callback], work, lease)
    } finally {
      callback.#isRunning = false
      callback.#wake()
    }
  }

  /** Returns the running callbacks that the caller's async context belongs to. */
  static current(): Callback[] {
    return storage.getStore()?.filter(it => it.#isRunning) ?? []
  }

  /** Waits until `event` settles, or one of the callbacks returns or loses its lease. */
  static async race(callbacks: readonly Callback[], event: Promise<void>): Promise<void> {
    // `Promise.race` would retain every wait for as long as the callbacks run.
    const { promise, resolve: wake, reject }: PromiseWithResolvers<void> = Promise.withResolvers()
    event.then(wake, reject)
    try {
      for (const callback of callbacks) callback.#watch().add(wake)
      await promise
    } finally {
      for (const callback of callbacks) callback.#waiters?.delete(wake)
    }
  }

  /** Whether the callback is still running after it has lost its lease. Checks the clock. */
  get isStale(): boolean {
    // A callback that releases its own lock expects to continue without it.
    if (!this.#isRunning || this.lease.isReleased) return false
    try {
      this.lease.check()
      return false
    } catch {
      return true
    }
  }

  /** Waits until this stale callback returns or `closed` resolves. Returns false on a timeout. */
  async outwait(closed: Promise<void>): Promise<boolean> {
    let isInTime = true
    const { promise: ended, resolve }: PromiseWithResolvers<void> = Promise.withResolvers()
    void closed.then(resolve)
    const timer = setTimeout(() => {
      isInTime = false
      resolve()
    }, GRACE_PERIOD)
    await Callback.race([this], ended)
    clearTimeout(timer)
    return isInTime
  }

  #watch(): Set<() => void> {
    if (!this.#waiters) {
      this.#waiters = new Set()
      setMaxListeners(0, this.lease.signal)
      this.lease.signal.addEventListener('abort', () => this.#wake())
    }
    return this.#waiters
  }

  #wake(): void {
    for (const wake of this.#waiters ?? []) wake()
  }
}
