/** The base class of this package's errors. */
export declare class CoordinatorError extends Error {
    name: string;
    /** Identifies the class where `instanceof` doesn't work, such as across Jest's realms. */
    readonly code: string;
}
/** An argument, a setting or the store's setup is wrong. Retrying won't help. */
export declare class InvalidError extends CoordinatorError {
    name: string;
    readonly code: string;
}
/** The store can't serve the request now. The request may still have taken effect. */
export declare class UnavailableError extends CoordinatorError {
    name: string;
    readonly code: string;
}
/** An acquire reached its `timeout`, or work didn't stop within the `drainTimeout`. */
export declare class TimeoutError extends CoordinatorError {
    name: string;
    readonly code: string;
}
/** The node is closing or closed. */
export declare class ClosedError extends CoordinatorError {
    name: string;
    readonly code: string;
    constructor(message?: string);
}
/**
 * Why a lease ended:
 *
 * - `expired`: it wasn't renewed in time.
 * - `superseded`: another holder took over.
 * - `stalled`: the work exceeded its own `stallLimit`.
 * - `overran`: the work exceeded the `drainTimeout`.
 * - `released`: the work finished or was canceled.
 * - `store-reset`: the store lost its data.
 * - `unconfirmed`: the connection broke, so another process may take over. See `surviveRestarts`.
 */
export type LossReason = 'expired' | 'superseded' | 'stalled' | 'overran' | 'released' | 'store-reset' | 'unconfirmed';
/** The lease has ended, and its work must stop. */
export declare class LeaseLostError extends CoordinatorError {
    name: string;
    readonly code: string;
    /** Why the lease ended. */
    readonly reason: LossReason;
    constructor(message: string, reason: LossReason, options?: {
        cause?: unknown;
    });
}
/** An error as the bridge reports it. */
export type Failure = {
    message: string;
} & ({
    kind: 'lease_lost';
    cause: LossReason;
} | {
    kind: 'invalid' | 'unavailable' | 'timeout' | 'closed' | 'canceled' | 'forked' | 'internal';
});
/** Converts a failure that arrived in an event. */
export declare function fromFailure(failure: Failure): CoordinatorError;
/** Converts an exception from the addon. Its message is JSON unless the addon itself failed. */
export declare function fromAddon(cause: unknown): CoordinatorError;
/** Replaces the Rust library's option names with this package's. */
export declare function withOptionNames(message: string): string;
/** Returns whether `error` is the signal's reason, or wraps it as Node's `AbortError` does. */
export declare function isAbortOf(signal: AbortSignal | undefined, error: unknown): boolean;
