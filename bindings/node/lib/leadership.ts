import type { Lease, Work } from './lease.js'
import type { Service } from './service.js'

/**
 * A standing campaign in an election. Each read checks the lease against the clock, so it is right
 * even after the event loop was blocked. The node can't see what you do afterward, so check before
 * each step, and protect writes with the token of `term`.
 */
export class Leadership implements AsyncDisposable {
  readonly #service: Service
  #term?: Lease

  /** @internal */
  constructor(campaign: (work: Work<Lease>) => Service) {
    this.#service = campaign(term => (this.#term = term).waitForDrain())
  }

  /** Whether this member is the leader now. */
  get isLeader(): boolean {
    return this.term !== null
  }

  /** The current term's lease, or `null` if this member isn't the leader. */
  get term(): Lease | null {
    return this.#term?.trustLeft ? this.#term : null
  }

  /** Resigns, and stops campaigning. */
  stop(): Promise<void> {
    return this.#service.stop()
  }

  /** Resigns at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }
}
