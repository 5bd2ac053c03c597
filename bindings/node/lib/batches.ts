import { checkWork, expect, hasMethods, isRecord } from './arguments.js'
import { interruptBranches, runGuarded } from './failed-handlers.js'
import { type PostgresClient, type QueryFunction, relay } from './fence.js'
import type { Lease } from './lease.js'

/** Options for `Batch.claimIn`. */
export interface ClaimOptions {
  /** The `pg` client that the query function uses, so that it can reject late queries. */
  client?: PostgresClient
}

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
   * If `work` fails, a `pg` client rejects any later query from the code that `work` started.
   *
   * @param client A `pg` client, or a function that runs SQL in the transaction.
   *
   * @throws {LeaseLostError} If the lease is lost.
   * @throws {InvalidError} If the transaction or the key is unsuitable.
   */
  async claimIn<T>(
    client: PostgresClient | QueryFunction,
    work: (ids: bigint[]) => T | PromiseLike<T>,
    options?: ClaimOptions,
  ): Promise<T> {
    checkWork(work)
    const pgClient = namedClient(options) ?? (typeof client === 'function' ? undefined : client)
    const { ids = [] } = await relay(this.#lease, client, { claim_batch: this.#handle })
    let result: T
    try {
      const handle = () => work(ids.map(BigInt))
      result = await (pgClient ? runGuarded(pgClient, handle) : handle())
    } catch (error) {
      await interruptBranches(client)
      throw error
    }
    await relay(this.#lease, client, { save_batch: this.#handle })
    return result
  }
}

function namedClient(options: unknown = {}): PostgresClient | undefined {
  const isValid = isRecord(options) && Object.keys(options).every(it => it === 'client')
  expect(isValid, 'options', 'an object such as `{ client }`')
  const { client } = options as ClaimOptions
  if (client === undefined) return undefined
  const isClient = hasMethods(client, 'query', 'escapeLiteral')
  expect(isClient, 'options.client', 'the `pg` client that runs the transaction, not a pool')
  return client
}
