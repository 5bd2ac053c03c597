import { callback, convert, LOCK, optionsAndWork, SEMAPHORE, text, TRY_LOCK } from './arguments.js'
import type { Bridge, Grant } from './bridge.js'
import { ClosedError, LeaseLostError } from './errors.js'
import { Lease, type Work } from './lease.js'
import type { LockOptions } from './options.js'

/** A held lock. */
export class Lock extends Lease implements AsyncDisposable {
  #released?: Promise<void>

  /**
   * Releases the lock. Further calls return the same promise.
   *
   * @throws {LeaseLostError} If the lock was lost first, so the work may not have been exclusive.
   */
  release(): Promise<void> {
    return (this.#released ??= this.#release())
  }

  /** Releases the lock at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.release()
  }

  async #release(): Promise<void> {
    try {
      this.check()
      this.markReleased()
      await this.bridge.run({ release: { lease: this.handle } })
      this.bridge.untrack(this.handle)
    } catch (error) {
      this.finish()
      // If the node closed in the meantime, the work still completed under the lock.
      if (!(error instanceof ClosedError)) throw error
    }
  }
}

/** A held semaphore permit. */
export class Permit extends Lock {
  /** A number below the limit that no other current holder has. Tokens increase per slot. */
  readonly slot: number

  /** @internal */
  constructor(bridge: Bridge, grant: Grant) {
    super(bridge, grant)
    this.slot = (grant as Grant & { slot: number }).slot
  }
}

/** Several locks, held as one. `token` belongs to the name that sorts first. */
export class MultiLock extends Lock {
  /** Returns one lock's fencing token, or throws if any of the locks is lost. */
  tokenOf(name: string): number {
    this.check()
    return this.bridge.call({
      token_of: { lease: this.handle, name: text(name, 'name') },
    }) as number
  }
}

interface LockRequest {
  kind: 'lock' | 'read' | 'write' | { semaphore: { limit: unknown } } | { all: { names: string[] } }
  name: string
  wait: boolean
}

/** Acquires a lock, and runs the work in `rest` under it. Without work, returns the lock. */
export async function acquire(
  bridge: Bridge,
  request: LockRequest,
  rest: unknown[],
): Promise<unknown> {
  text(request.name, 'name')
  const [options, work] = optionsAndWork(rest)
  const isPermit = typeof request.kind !== 'string' && 'semaphore' in request.kind
  const schema = isPermit ? SEMAPHORE : request.wait ? LOCK : TRY_LOCK
  const operation = { acquire: { ...request, is_handle: !work, ...convert(schema, options) } }
  // An undefined callback would otherwise acquire a lock that is never released.
  if (rest.length > 1) callback(work, 'work')
  const signal = (options as LockOptions | undefined)?.signal
  const grant = (await bridge.run(operation, signal)) as Grant | null
  if (!grant) return null
  const lock = new (typeof request.kind === 'string' ? Lock : isPermit ? Permit : MultiLock)(
    bridge,
    grant,
  )
  try {
    signal?.throwIfAborted()
    lock.check()
  } catch (error) {
    lock.finish()
    throw error
  }
  return work ? runAndRelease(lock, work as Work<Lock>) : lock
}

async function runAndRelease(lock: Lock, work: Work<Lock>): Promise<unknown> {
  let result
  try {
    result = await work(lock)
  } catch (cause) {
    await lock.release().catch((loss: unknown) => {
      // Libraries report an aborted signal in different ways, so give callers one error to catch.
      if (loss instanceof LeaseLostError && !(cause instanceof LeaseLostError)) {
        throw new LeaseLostError(loss.message, loss.reason, { cause })
      }
    })
    throw cause
  }
  await lock.release()
  return result
}
