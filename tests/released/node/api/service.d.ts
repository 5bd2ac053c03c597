import { Lease } from './lease.js';
import type { StopOptions } from './options.js';
/** An election, schedule, keyspace or item set that runs in the background. */
export declare class Service implements AsyncDisposable {
    #private;
    /**
     * Resolves once the service and its work have stopped. Rejects if the service can't run, for
     * example because the fleet uses another shard count. That failure is also logged, so ignoring
     * this promise doesn't cause an unhandled rejection. Errors thrown by the work don't reject it.
     */
    readonly done: Promise<void>;
    /**
     * Stops the service on this member, and waits for `done`. A scheduled run finishes first. Other
     * work loses its lease immediately; to let it save a final checkpoint instead, set `drain`.
     *
     * Don't await this in the service's own work. Ignoring it doesn't cause an unhandled rejection.
     *
     * @throws {TimeoutError} If work is still running after the `drainTimeout`. The service still
     *   stops when that work ends; await `done` to wait without a limit.
     */
    stop(options?: StopOptions): Promise<void>;
    /** Stops the service at the end of an `await using` block. */
    [Symbol.asyncDispose](): Promise<void>;
}
/** One attempt at a scheduled job. */
export declare class ScheduledRun extends Lease {
    /** The schedule's name or, in a set, the row's. */
    readonly name: string;
    /** When the run was due, by the store's clock. Retries have the same due time. */
    readonly due: Date;
    /** The attempt number, starting at 1. */
    readonly attempt: number;
    /** Whether an operator started the run with `coordinator schedule run`. */
    readonly manual: boolean;
}
