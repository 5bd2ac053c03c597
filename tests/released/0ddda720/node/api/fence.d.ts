import type { Lease } from './lease.js';
/** A `pg.Client`, or a client from `pool.connect()`. */
export interface PostgresClient {
    query(query: {
        text: string;
        values?: string[];
        rowMode: 'array';
    }): Promise<{
        rows: unknown[][];
    }>;
    /** Missing in older versions of `pg`, where fencing takes extra round trips. */
    getTransactionStatus?(): string | null;
}
/**
 * Runs one statement without parameters in your Postgres or MySQL transaction, and returns your
 * library's result. For Knex, this is `sql => trx.raw(sql)`.
 */
export type QueryFunction = (sql: string) => PromiseLike<unknown>;
/**
 * Relays the bridge's statements to the user's transaction. For `load`, returns the checkpoint.
 * Returns `undefined` on the memory store, where there is nothing to run.
 */
export declare function fence(lease: Lease, client: PostgresClient | QueryFunction, action: 'fence' | 'load' | {
    save: string;
}): Promise<string | null | undefined>;
