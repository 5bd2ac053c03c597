import { setMaxListeners } from 'node:events'

import { expect } from './arguments.js'
import type { Bridge, Request } from './bridge.js'
import { Callback } from './callbacks.js'
import { ClosedError } from './errors.js'

type Decode<T> = (item: unknown, payload: Buffer) => T

/** What a stream needs from the lease that it is tied to. */
interface Holder {
  readonly bridge: Bridge
  readonly handle: number
  readonly signal: AbortSignal
  readonly isReleased: boolean
  check(): void
}

/** A loop that ends because `next` threw doesn't close its stream, which may have other readers. */
const abandoned = new FinalizationRegistry<{ bridge: Bridge; id: unknown }>(({ bridge, id }) =>
  bridge.call({ cancel: { id } }),
)

/**
 * A subscription or watch, to read with `for await`. It ends when you leave the loop, call `close`,
 * or close the node.
 *
 * In a callback that has lost its lease, a read delivers nothing, and throws `LeaseLostError` if the
 * callback is still running a second later. The stream stays open, and keeps its unread items.
 */
export class Stream<T> implements AsyncIterableIterator<T>, AsyncDisposable {
  readonly #bridge: Bridge
  readonly #decode: Decode<T>
  readonly #signal?: AbortSignal
  readonly #opened: Promise<unknown>
  readonly #onAbort = () => this.close()
  #id?: number
  #lease?: Holder
  #items: T[] = []
  #fetching?: Promise<void>
  #isClosed = false
  #closed?: PromiseWithResolvers<void>

  /** @internal */
  constructor(bridge: Bridge, source: Request, signal?: AbortSignal, decode?: Decode<T>) {
    this.#bridge = bridge
    this.#decode = decode ?? (item => item as T)
    this.#signal = signal
    this.#opened = bridge.run({ open: source }, signal, id => (this.#id = id))
    // `next` reports the error.
    this.#opened.catch(() => signal?.removeEventListener('abort', this.#onAbort))
    signal?.addEventListener('abort', this.#onAbort)
  }

  /** @internal */
  async opened(): Promise<this> {
    await this.#opened
    return this
  }

  /** @internal Makes the stream end with a lease's work. */
  tie(lease: Holder): this {
    expect(lease.bridge === this.#bridge, 'stream', "from this lease's node")
    this.#signal?.throwIfAborted()
    const isUnused = !this.#isClosed && !this.#lease && !this.#fetching
    expect(isUnused, 'stream', 'open and not in use; open a new one for each lease')
    this.#lease = lease
    // Work that throws before its loop would otherwise leave the stream open.
    setMaxListeners(0, lease.signal)
    lease.signal.addEventListener('abort', this.#onAbort)
    if (lease.signal.aborted) this.close()
    return this
  }

  /** Waits for the next item. */
  async next(): Promise<IteratorResult<T, undefined>> {
    const callbacks = Callback.current().filter(it => it.lease !== this.#lease)
    while (!this.#isClosed) {
      const stale = callbacks.find(it => it.isStale)
      if (stale) {
        await this.#holdBack(stale)
      } else if (!this.#fetching && this.#items.length > 0 && this.#advance()) {
        return { done: false, value: this.#items.shift() as T }
      } else {
        const fetching = (this.#fetching ??= this.#fetch())
        await (callbacks.length > 0 ? Callback.race(callbacks, fetching) : fetching)
      }
    }
    this.#signal?.throwIfAborted()
    this.#lease?.check()
    return { done: true, value: undefined }
  }

  /** Ends the stream, and discards any unread items. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#items = []
    this.#closed?.resolve()
    if (this.#closed) abandoned.unregister(this)
    this.#signal?.removeEventListener('abort', this.#onAbort)
    this.#lease?.signal.removeEventListener('abort', this.#onAbort)
    if (this.#id !== undefined) this.#bridge.call({ cancel: { id: this.#id } })
  }

  /** Closes the stream when a `for await` loop exits early. */
  return(): Promise<IteratorResult<T, undefined>> {
    this.close()
    return Promise.resolve({ done: true, value: undefined })
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  /** Closes the stream at the end of an `await using` block. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.return()
  }

  /** Asks the lease whether the next item may start. A consumer then counts it as current. */
  #advance(): boolean {
    // An earlier abort listener can read before ours has closed the stream.
    this.#signal?.throwIfAborted()
    if (!this.#lease) return true
    try {
      if (this.#lease.isReleased) this.#lease.check()
      return this.#bridge.advance(this.#id as number, this.#lease.handle, this.#items.length)
    } catch (error) {
      this.close()
      // This records that the work has seen the loss.
      this.#lease.check()
      throw error
    }
  }

  async #holdBack(stale: Callback): Promise<void> {
    if (!this.#closed) {
      this.#closed = Promise.withResolvers()
      abandoned.register(this, { bridge: this.#bridge, id: this.#id }, this)
    }
    if (!(await stale.outwait(this.#closed.promise)) && stale.isStale) stale.lease.check()
  }

  async #fetch(): Promise<void> {
    try {
      await this.#opened
      const batch = await this.#nextBatch()
      if (!batch) this.close()
      else if (!this.#isClosed) this.#items.push(...batch)
    } catch (error) {
      this.close()
      if (!(error instanceof ClosedError)) throw error
    } finally {
      this.#fetching = undefined
    }
  }

  /** Resolves to `null` at the end of the stream. */
  #nextBatch(): Promise<T[] | null> {
    return new Promise((resolve, reject) => {
      const decode = (items: unknown, payloads: Buffer[]) =>
        resolve(Array.isArray(items) ? payloads.map((it, i) => this.#decode(items[i], it)) : null)
      const next = { stream: this.#id, lease: this.#lease?.handle, unread: this.#items.length }
      this.#bridge.start({ next }, { resolve: decode, reject })
    })
  }
}
