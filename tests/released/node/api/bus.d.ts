/** A message from a subscription. */
export declare class Message {
    readonly type = "message";
    /** The topic or channel that it was published to. */
    readonly topic: string;
    /** The published bytes. */
    readonly payload: Buffer;
    /** The publisher's member ID. */
    readonly origin: string;
    /** On a durable bus, pass this as `start: { after: cursor }` to resume. Otherwise `null`. */
    readonly cursor: string | null;
    /** The payload, decoded as UTF-8. */
    get text(): string;
    /** Parses the payload with `JSON.parse`. */
    json(): unknown;
}
/** Messages may have been lost. Reload any state that depends on them. */
export interface Gap {
    readonly type: 'gap';
    /** The topic or channel whose messages are missing. */
    readonly topic: string;
    /** What happened, such as a disconnect or a full buffer. */
    readonly cause: string;
    /** The member whose messages are missing, if known. */
    readonly origin: string | null;
    /** How many messages are missing, if known. */
    readonly missing: number | null;
}
/** Converts an item from a subscription. */
export declare function decodeIncoming(item: unknown, payload: Buffer): Message | Gap;
/** Converts a payload to bytes. */
export declare function encodePayload(payload: unknown): Uint8Array;
