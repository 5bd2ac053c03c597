import type { Bridge } from './bridge.js'
import { InvalidError } from './errors.js'

/** How long a program may take to get around to a result, as when it starts several requests. */
const PATIENCE = 1000

/**
 * The promise of a lock that has no callback. Any promise is truthy, so `if (node.tryLock(name))`
 * runs its block without the lock. JavaScript can't prevent that, but we can notice it.
 */
export class PendingLock extends Promise<unknown> {
  static override readonly [Symbol.species] = Promise
  #isAwaited = false

  /** Logs an error if nothing waits for the result. The lock is kept, since code may rely on it. */
  static watch(bridge: Bridge, name: () => string, acquiring: Promise<unknown>): Promise<unknown> {
    const report = () => {
      if (pending.#isAwaited) return
      bridge.log(
        'error',
        `the request for lock \`${name()}\` hasn't been awaited, so it protects nothing and won't ` +
          'be released; use `await node.lock(name, async () => { … })`, or the same with `tryLock`',
      )
    }
    const pending: PendingLock = new PendingLock((resolve, reject) => {
      acquiring.then(lock => {
        if (!pending.#isAwaited) {
          const timer: { unref?: () => void } = setTimeout(report, PATIENCE)
          timer.unref?.()
        }
        resolve(lock)
      }, reject)
    })
    return pending
  }

  override then<A, B>(
    resolved?: ((lock: unknown) => A | PromiseLike<A>) | null,
    rejected?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.#isAwaited = true
    return super.then(resolved, rejected)
  }

  /** Would otherwise be `undefined`, and end up in a fenced write. */
  get token(): never {
    return this.release()
  }

  release(): never {
    throw new InvalidError(
      'this is the promise of a lock; use `const held = await node.lock(name)`',
    )
  }
}
