/** The base class of this package's errors. */
export class CoordinatorError extends Error {
  override name = 'CoordinatorError'
  /** Identifies the class where `instanceof` doesn't work, such as across Jest's realms. */
  readonly code: string = 'COORDINATOR_ERROR'
}

/** An argument, a setting or the store's setup is wrong. Retrying won't help. */
export class InvalidError extends CoordinatorError {
  override name = 'InvalidError'
  override readonly code: string = 'COORDINATOR_INVALID'
}

/** The store can't serve the request now. The request may still have taken effect. */
export class UnavailableError extends CoordinatorError {
  override name = 'UnavailableError'
  override readonly code: string = 'COORDINATOR_UNAVAILABLE'
}

/** An acquire reached its `timeout`, or work didn't stop within the `drainTimeout`. */
export class TimeoutError extends CoordinatorError {
  override name = 'TimeoutError'
  override readonly code: string = 'COORDINATOR_TIMEOUT'
}

/** The node is closing or closed. */
export class ClosedError extends CoordinatorError {
  override name = 'ClosedError'
  override readonly code: string = 'COORDINATOR_CLOSED'

  constructor(message = 'the node is closed') {
    super(message)
  }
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
export type LossReason =
  'expired' | 'superseded' | 'stalled' | 'overran' | 'released' | 'store-reset' | 'unconfirmed'

/** The lease has ended, and its work must stop. */
export class LeaseLostError extends CoordinatorError {
  override name = 'LeaseLostError'
  override readonly code: string = 'COORDINATOR_LEASE_LOST'
  /** Why the lease ended. */
  readonly reason: LossReason

  constructor(message: string, reason: LossReason, options?: { cause?: unknown }) {
    super(message, options)
    this.reason = reason
  }
}

/** An error as the bridge reports it. */
export type Failure = { message: string } & (
  | { kind: 'lease_lost'; cause: LossReason }
  | { kind: 'invalid' | 'unavailable' | 'timeout' | 'closed' | 'canceled' | 'forked' | 'internal' }
)

/** Converts a failure that arrived in an event. */
export function fromFailure(failure: Failure): CoordinatorError {
  switch (failure.kind) {
    case 'lease_lost':
      return new LeaseLostError(failure.message, failure.cause)
    case 'invalid':
      return new InvalidError(withOptionNames(failure.message))
    case 'unavailable':
      return new UnavailableError(withOptionNames(failure.message))
    case 'timeout':
      return new TimeoutError(failure.message)
    case 'closed':
    case 'canceled':
      return new ClosedError(failure.message)
    case 'forked':
    case 'internal':
      return new CoordinatorError(failure.message)
  }
}

/** Converts an exception from the addon. Its message is JSON unless the addon itself failed. */
export function fromAddon(cause: unknown): CoordinatorError {
  const { message } = cause as Error
  return message.startsWith('{')
    ? fromFailure(JSON.parse(message) as Failure)
    : new CoordinatorError(message, { cause })
}

const RUST_OPTION =
  /\b(abandon_after|drain_(timeout|on_request)|grace_period|keep_(history|removed)|refresh_every|reshard_interval|restart_at_most|retry_(delay|interrupted)|skip_after|stall_limit|time_zone|wait_for_store)\b/g

/** Replaces the Rust library's option names with this package's. */
export function withOptionNames(message: string): string {
  return message
    .replace(/`Start::(Oldest|After)`/, 'the `start` option')
    .replace('use `Start::Now`', 'omit it')
    .replace('use `MemoryStore::connect_durable`', 'pass `durable: true` to `testNode`')
    .replace(RUST_OPTION, name => name.replace(/_./g, match => match.slice(1).toUpperCase()))
}

/** Returns whether `error` is the signal's reason, or wraps it as Node's `AbortError` does. */
export function isAbortOf(signal: AbortSignal | undefined, error: unknown): boolean {
  const cause = (error as Error | undefined)?.cause
  return signal?.aborted === true && (error === signal.reason || cause === signal.reason)
}
