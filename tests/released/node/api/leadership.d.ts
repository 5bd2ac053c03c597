import type { Lease } from './lease.js';
/**
 * A standing campaign in an election. Each read checks the lease against the clock, so it is right
 * even after the event loop was blocked. The node can't see what you do afterward, so check before
 * each step, and protect writes with the token of `term`.
 */
export declare class Leadership implements AsyncDisposable {
    #private;
    /** Whether this member is the leader now. */
    get isLeader(): boolean;
    /** The current term's lease, or `null` if this member isn't the leader. */
    get term(): Lease | null;
    /** Resigns, and stops campaigning. */
    stop(): Promise<void>;
    /** Resigns at the end of an `await using` block. */
    [Symbol.asyncDispose](): Promise<void>;
}
