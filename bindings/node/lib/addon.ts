import { CoordinatorError } from './errors.js'
import { explainMissingPackage, PLATFORM, platformPackages } from './platform.js'

/** The class that `src/lib.rs` defines. Requests and results are JSON. */
export interface NativeBridge {
  start(operation: string, payload?: Uint8Array): number
  call(call: string): string
  token(lease: number): number
  advance(stream: number, lease: number, unread: number): boolean
  takeEvents(): { json: string; payloads: Buffer[] }[]
  unref(): void
  stop(): void
}

interface Addon {
  Bridge: {
    new (wake: () => void): NativeBridge
    check(operation: string): void
  }
}

export const addon = load()

function load(): Addon {
  // A package that was built from source has its own addon.
  for (const name of ['./coordinator.node', ...platformPackages()]) {
    const found = requireIfPresent(name)
    if (found) return found as Addon
  }
  throw new CoordinatorError(`cannot find the native addon: ${explainMissingPackage()}`)
}

/** Bundlers only follow literal names, and only accept a missing one directly inside a `try`. */
function requireIfPresent(name: string): unknown {
  try {
    /* eslint-disable @typescript-eslint/no-require-imports -- addons can't be imported */
    switch (name) {
      case './coordinator.node':
        return require('./coordinator.node')
      case 'coordinator-fleet-linux-x64-gnu':
        return require('coordinator-fleet-linux-x64-gnu')
      case 'coordinator-fleet-linux-x64-musl':
        return require('coordinator-fleet-linux-x64-musl')
      case 'coordinator-fleet-linux-arm64-gnu':
        return require('coordinator-fleet-linux-arm64-gnu')
      case 'coordinator-fleet-linux-arm64-musl':
        return require('coordinator-fleet-linux-arm64-musl')
      case 'coordinator-fleet-darwin-arm64':
        return require('coordinator-fleet-darwin-arm64')
      case 'coordinator-fleet-darwin-x64':
        return require('coordinator-fleet-darwin-x64')
      case 'coordinator-fleet-windows-x64':
        return require('coordinator-fleet-windows-x64')
    }
    /* eslint-enable @typescript-eslint/no-require-imports */
  } catch (cause) {
    // Each bundler has its own error for a missing module.
    if (/^ERR_(DLOPEN|ACCESS)/.test((cause as { code?: string }).code ?? '')) {
      throw new CoordinatorError(
        `cannot load the native addon from ${name}; install or build coordinator-fleet on this ` +
          `platform (${PLATFORM})`,
        { cause },
      )
    }
  }
  return undefined
}
