// Notices a hot reload that connects again. The first node would keep leading with the old code.
import type { Bridge } from './bridge.js'

type Nodes = Map<Pick<Bridge, 'services'>, string>

/** Each open node's fleet. This is global because a reload can also evaluate this module again. */
const nodes = ((globalThis as Record<symbol, Nodes | undefined>)[
  Symbol.for('coordinator-fleet.nodes')
] ??= new Map() as Nodes)

/** Remembers a node until `closed` resolves. Nodes with the same `fleet` count as duplicates. */
export function trackNode(bridge: Bridge, fleet: string, closed: Promise<void>): void {
  nodes.set(bridge, fleet)
  void closed.then(() => nodes.delete(bridge))
}

/** Warns if another node in this process runs the service for the same fleet. */
export function warnOfStaleService(bridge: Bridge, name: string): void {
  const rivals = [...nodes].filter(([it, fleet]) => it !== bridge && fleet === nodes.get(bridge))
  if (!rivals.some(([it]) => it.services.has(name))) return
  bridge.log(
    'warn',
    `another node in this process already runs \`${name}\`, so after a reload the old code may ` +
      'keep running; keep one node on `globalThis`, and declare services with `replace: true`',
  )
}
