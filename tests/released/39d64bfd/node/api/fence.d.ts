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
    /** Missing in older versions of `pg`, where fencing takes an extra round trip. */
    getTransactionStatus?(): string | null;
}
/** Runs a fence statement in the client's transaction. For `load`, returns the checkpoint. */
export declare function fence(lease: Lease, client: PostgresClient, action: 'fence' | 'load' | {
    save: string;
}): Promise<unknown>;
