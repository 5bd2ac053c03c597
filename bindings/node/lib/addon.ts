import { CoordinatorError } from './errors.js'

/** The class that `src/lib.rs` defines. Requests and results are JSON. */
export interface NativeBridge {
  start(operation: string, payload?: Uint8Array): number
  call(call: string): string
  token(lease: number): number
  takeEvents(): { json: string; payloads: Buffer[] }[]
  stop(): void
}

interface Addon {
  Bridge: new (wake: () => void) => NativeBridge
}

export const addon = load()

function load(): Addon {
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- addons can't be imported
    return require('./coordinator.node') as Addon
  } catch (cause) {
    throw new CoordinatorError(
      `cannot load the native addon; build coordinator-fleet for this platform ` +
        `(${process.platform}-${process.arch}), and exclude it from bundling`,
      { cause },
    )
  }
}
