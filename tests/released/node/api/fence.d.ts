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
