import type { Bridge } from './bridge.js';
import { Lease } from './lease.js';
/** A held lock. */
export declare class Lock extends Lease implements AsyncDisposable {
    #private;
    /**
     * Releases the lock. Further calls return the same promise.
     *
     * @throws {LeaseLostError} If the lock was lost first, so the work may not have been exclusive.
     */
    release(): Promise<void>;
    /** Releases the lock at the end of an `await using` block. */
    [Symbol.asyncDispose](): Promise<void>;
}
/** A held semaphore permit. */
export declare class Permit extends Lock {
    /** A number below the limit that no other current holder has. Tokens increase per slot. */
    readonly slot: number;
}
/** Several locks, held as one. `token` belongs to the name that sorts first. */
export declare class MultiLock extends Lock {
    /** Returns one lock's fencing token, or throws if any of the locks is lost. */
    tokenOf(name: string): number;
}
interface LockRequest {
    kind: 'lock' | 'read' | 'write' | {
        semaphore: {
            limit: unknown;
        };
    } | {
        all: {
            names: unknown;
        };
    };
    name: string;
    wait: boolean;
}
/** Acquires a lock, and runs the work in `rest` under it. Without work, returns the lock. */
export declare function acquire(bridge: Bridge, request: LockRequest, rest: unknown[]): Promise<unknown>;
export {};
