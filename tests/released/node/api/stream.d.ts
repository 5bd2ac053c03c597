/**
 * A subscription or watch, to read with `for await`. It ends when you leave the loop, call `close`,
 * or close the node.
 */
export declare class Stream<T> implements AsyncIterableIterator<T>, AsyncDisposable {
    #private;
    /** Waits for the next item. */
    next(): Promise<IteratorResult<T, undefined>>;
    /** Ends the stream, and discards any unread items. */
    close(): void;
    /** Closes the stream when a `for await` loop exits early. */
    return(): Promise<IteratorResult<T, undefined>>;
    [Symbol.asyncIterator](): this;
    /** Closes the stream at the end of an `await using` block. */
    [Symbol.asyncDispose](): Promise<void>;
}
