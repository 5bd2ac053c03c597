import { type PostgresClient, type QueryFunction } from './fence.js';
import { Stream } from './stream.js';
/** A callback that runs under a lease. The lease is released when the callback settles. */
export type Work<L, T = unknown> = (lease: L) => T | PromiseLike<T>;
/**
 * A held lock, leadership term, scheduled run, shard or item. A native thread renews it.
 *
 * JavaScript can't interrupt your code when the lease is lost. Pass `signal` to anything you await,
 * and protect writes with `token` or `fence`.
 */
export declare class Lease {
    #private;
    /** The lease's key in the store. */
    readonly key: string;
    /** The service that the work belongs to, such as `schedule/report`. `null` for a lock. */
    readonly service: string | null;
    /**
     * The fencing token, which is higher than any previous holder's. Each read checks the lease
     * against the clock, so read it just before each write.
     *
     * @throws {LeaseLostError} If the lease has ended, even if `signal` hasn't aborted yet.
     */
    get token(): number;
    /**
     * Aborts with a `LeaseLostError` when the lease is lost or released. It can't abort while the
     * event loop is blocked, so call `check` in synchronous code.
     */
    get signal(): AbortSignal;
    /** How many milliseconds the lease stays valid without another renewal, or 0 if it has ended. */
    get trustLeft(): number;
    /**
     * Whether the work should finish because of a close or handoff, or because the lease has ended.
     * A scheduled run that sees a drain request is recorded as interrupted.
     */
    get draining(): boolean;
    /**
     * Aborts when `draining` becomes true. Use it to interrupt idle waits, such as long polls. A
     * service's work may throw the resulting `AbortError`, which doesn't count as a failure.
     */
    get drainSignal(): AbortSignal;
    /** Throws `LeaseLostError` if the lease has ended. */
    check(): void;
    /** Resolves when `draining` becomes true. Never rejects. */
    waitForDrain(): Promise<void>;
    /**
     * Yields immediately and then every `period` milliseconds, until the work should drain.
     *
     * @throws {LeaseLostError} If the lease is lost.
     */
    every(period: number): AsyncIterableIterator<void>;
    /**
     * Makes a subscription or watch last only as long as this lease, and returns it.
     *
     * The stream ends when the work should drain, and throws `LeaseLostError` if the lease is lost.
     * Either way, it closes and discards its unread items. Waiting for an item counts as progress.
     */
    untilDrain<T>(stream: Stream<T>): Stream<T>;
    /**
     * Waits until a Postgres table has rows above the ID `after` that are safe to read. Returns the
     * highest safe ID, or `null` when the work should drain. Read the rows up to that ID in a
     * transaction that begins afterward.
     *
     * `table` must be in the node's own database, and a sequence must fill its `column`, which
     * defaults to `id`.
     *
     * @throws {LeaseLostError} If the lease is lost.
     * @throws {InvalidError} If the table is missing or unsuitable.
     */
    waitForRows(table: string, options: {
        after: number | bigint;
        column?: string;
    }): Promise<bigint | null>;
    /** Resets the timer of this lease's `stallLimit`. Throws if the lease has ended. */
    progress(): void;
    /**
     * Fences an open transaction, so that it can't commit after another holder has taken over. It
     * must be in the node's Postgres database or on its MySQL server. Roll back if this rejects.
     *
     * @param client A `pg` client, or a function that runs SQL in the transaction.
     *
     * @throws {LeaseLostError} If the lease is lost.
     * @throws {InvalidError} If `client` is a pool, or isn't in a transaction.
     */
    fence(client: PostgresClient | QueryFunction): Promise<void>;
}
