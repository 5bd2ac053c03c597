import { Node } from './node.js';
import type { ConnectOptions } from './options.js';
/**
 * Connects to a store and joins a group. Open one node per process, and share it. The node keeps
 * the process alive until you close it.
 *
 * @param url `postgres://…`, `redis://…`, `mysql://…`, `sqlite:PATH`, `kubernetes:`, or
 *   `memory:NAME` for tests.
 */
export declare function connect(url: string | URL, options: ConnectOptions): Promise<Node>;
