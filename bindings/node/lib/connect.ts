import { CONNECT, convert, text } from './arguments.js'
import { Bridge } from './bridge.js'
import { createLog } from './logger.js'
import { Node } from './node.js'
import type { ConnectOptions } from './options.js'

/**
 * Connects to a store and joins a group. Open one node per process, and share it. The node keeps
 * the process alive until you close it.
 *
 * @param url `postgres://…`, `redis://…`, `mysql://…`, `sqlite:PATH`, or `memory:NAME` for tests.
 */
export async function connect(url: string | URL, options: ConnectOptions): Promise<Node> {
  const settings = {
    url: url instanceof URL ? url.href : text(url, 'url'),
    ...convert(CONNECT, options),
    group: text((options as ConnectOptions | undefined)?.group, 'the `group` option'),
  }
  const { credentials, logger, debug, signal, drainTimeout } = options
  const bridge = new Bridge(createLog(logger, debug))
  const get = async () => {
    const login = await credentials?.()
    return typeof login === 'string' ? { password: login } : login
  }
  try {
    const quiet = logger?.info === undefined
    const identity = await bridge.run({ connect: { ...settings, quiet } }, signal, id => {
      bridge.callbacks.set(id, { name: 'the credentials callback', get })
    })
    return new Node(bridge, identity as Pick<Node, 'id' | 'group'>, drainTimeout)
  } catch (error) {
    bridge.close()
    throw error
  }
}
