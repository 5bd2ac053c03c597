import { scheduler } from 'node:timers/promises'

import { checkWork } from './arguments.js'
import { type PostgresClient, type QueryFunction, relay } from './fence.js'
import type { Lease } from './lease.js'

/** How long a failed handler's error waits for its connection, in milliseconds. */
const INTERRUPT_TIMEOUT = 5000

/** The next part of a table that a shard can read, from `Shard.batches`. */
export class Batch {
  readonly #lease: Lease
  readonly #handle: number

  /** @internal */
  constructor(lease: Lease, handle: number) {
    this.#lease = lease
    this.#handle = handle
  }

  /**
   * Fences an open transaction, and calls `work` with the shard's next IDs in order. There may be
   * none. Once `work` has finished, this saves the position after all of these IDs, and the
   * transaction can't commit before that.
   *
   * Roll back if this rejects, and the next batch starts with the same ID. It may have more IDs,
   * or fewer if the work failed. At repeatable read or serializable, this must be the
   * transaction's first query.
   *
   * @param client A `pg` client, or a function that runs SQL in the transaction.
   *
   * @throws {LeaseLostError} If the lease is lost.
   * @throws {InvalidError} If the transaction or the key is unsuitable.
   */
  async claimIn<T>(
    client: PostgresClient | QueryFunction,
    work: (ids: bigint[]) => T | PromiseLike<T>,
  ): Promise<T> {
    checkWork(work)
    const { ids = [] } = await relay(this.#lease, client, { claim_batch: this.#handle })
    let result: T
    try {
      result = await work(ids.map(BigInt))
    } catch (error) {
      await interruptBranches(client)
      throw error
    }
    await relay(this.#lease, client, { save_batch: this.#handle })
    return result
  }
}

/**
 * Fails the statements that a failed handler's other branches have queued on `client` (C8).
 * `Promise.all` leaves those branches running, so their next writes would follow the caller's
 * rollback, and commit on their own.
 */
async function interruptBranches(client: PostgresClient | QueryFunction): Promise<void> {
  let timer: NodeJS.Timeout | undefined
  const timeout = new Promise<'timeout'>(resolve => {
    timer = setTimeout(resolve, INTERRUPT_TIMEOUT, 'timeout')
  })
  const send = async (text: string) => {
    try {
      await (typeof client === 'function' ? client(text) : client.query({ text, rowMode: 'array' }))
      return 'done'
    } catch {
      return 'failed'
    }
  }
  const run = (sql: string) => Promise.race([send(sql), timeout])
  try {
    if ((await run('savepoint coordinator_failed')) !== 'done') return
    if ((await run("select cast('the handler of a batch failed' as integer)")) === 'timeout') return
    // A driver that pipelines can deliver a branch's result together with that error. Let the
    // branch send its next statement while the transaction is still aborted.
    await scheduler.yield()
    // In an aborted transaction, a commit would roll back without an error.
    await run('rollback to savepoint coordinator_failed')
  } finally {
    clearTimeout(timer)
  }
}
