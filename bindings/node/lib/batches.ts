import { checkWork } from './arguments.js'
import { type PostgresClient, type QueryFunction, relay } from './fence.js'
import type { Lease } from './lease.js'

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
   * Roll back if this rejects, and the next batch has the IDs again. At repeatable read or
   * serializable, this must be the transaction's first query.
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
    const result = await work(ids.map(BigInt))
    await relay(this.#lease, client, { save_batch: this.#handle })
    return result
  }
}
