import { types } from 'node:util'

import { expect } from './arguments.js'

type Header = Pick<Message, 'type' | 'topic' | 'origin' | 'cursor'>

/** A message from a subscription. */
export class Message {
  readonly type = 'message'
  /** The topic or channel that it was published to. */
  readonly topic: string
  /** The published bytes. */
  readonly payload: Buffer
  /** The publisher's member ID. */
  readonly origin: string
  /** On a durable bus, pass this as `start: { after: cursor }` to resume. Otherwise `null`. */
  readonly cursor: string | null

  /** @internal */
  constructor({ topic, origin, cursor }: Header, payload: Buffer) {
    this.topic = topic
    this.payload = payload
    this.origin = origin
    this.cursor = cursor
  }

  /** The payload, decoded as UTF-8. */
  get text(): string {
    return this.payload.toString()
  }

  /** Parses the payload with `JSON.parse`. */
  json(): unknown {
    return JSON.parse(this.text)
  }
}

/** Messages may have been lost. Reload any state that depends on them. */
export interface Gap {
  readonly type: 'gap'
  /** The topic or channel whose messages are missing. */
  readonly topic: string
  /** What happened, such as a disconnect or a full buffer. */
  readonly cause: string
  /** The member whose messages are missing, if known. */
  readonly origin: string | null
  /** How many messages are missing, if known. */
  readonly missing: number | null
}

/** Converts an item from a subscription. */
export function decodeIncoming(item: unknown, payload: Buffer): Message | Gap {
  const incoming = item as Header | Gap
  return incoming.type === 'gap' ? incoming : new Message(incoming, payload)
}

/** Converts a payload to bytes. */
export function encodePayload(payload: unknown): Uint8Array {
  if (typeof payload === 'string') return Buffer.from(payload)
  expect(types.isUint8Array(payload), 'payload', 'a string, Buffer or Uint8Array')
  return payload
}
