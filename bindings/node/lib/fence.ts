import { expect, hasMethods } from './arguments.js'
import { InvalidError } from './errors.js'
import type { Lease } from './lease.js'

/** A `pg.Client`, or a client from `pool.connect()`. */
export interface PostgresClient {
  query(query: {
    text: string
    values?: string[]
    rowMode: 'array'
  }): Promise<{ rows: unknown[][] }>
  /** Missing in older versions of `pg`, where fencing takes an extra round trip. */
  getTransactionStatus?(): string | null
}

interface DatabaseError {
  code?: string
  detail?: string
}

const NO_ACTIVE_TRANSACTION = '25P01'

/** Runs a fence statement in the client's transaction. For `load`, returns the checkpoint. */
export async function fence(
  lease: Lease,
  client: PostgresClient,
  action: 'fence' | 'load' | { save: string },
): Promise<unknown> {
  lease.check()
  const { bridge, handle } = lease
  const statement = bridge.call({ fence: { lease: handle, action } })
  const { sql, parameters } = statement as { sql: string; parameters: string[] }
  await requireTransaction(client)
  try {
    const { rows } = await client.query({ text: sql, values: parameters, rowMode: 'array' })
    return rows[0]?.[1]
  } catch (error) {
    const { code, detail } = error as DatabaseError
    // This throws if the failure concerns the lease.
    bridge.call({ fence_failed: { lease: handle, code, detail } })
    throw error
  }
}

/** Outside a transaction, a fence would succeed but protect nothing. */
async function requireTransaction(client: PostgresClient): Promise<void> {
  expect(hasMethods(client, 'query'), 'client', 'a `pg` client')
  expect(!('idleCount' in client), 'client', 'a connection from `pool.connect()`, not a pool')
  if (client.getTransactionStatus?.() === 'T') return
  try {
    await client.query({ text: 'savepoint coordinator; release coordinator', rowMode: 'array' })
  } catch (error) {
    if ((error as DatabaseError).code !== NO_ACTIVE_TRANSACTION) throw error
    throw new InvalidError('fencing requires a transaction; run `BEGIN` on this client first')
  }
}
