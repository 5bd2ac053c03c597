import { existsSync, readFileSync } from 'node:fs'

export const PLATFORM = `${process.platform}-${process.arch}`

/** Each platform's packages, glibc first. */
const PACKAGES: Record<string, string[] | undefined> = {
  'linux-x64': ['coordinator-fleet-linux-x64-gnu', 'coordinator-fleet-linux-x64-musl'],
  'linux-arm64': ['coordinator-fleet-linux-arm64-gnu', 'coordinator-fleet-linux-arm64-musl'],
  'darwin-arm64': ['coordinator-fleet-darwin-arm64'],
  'darwin-x64': ['coordinator-fleet-darwin-x64'],
  'win32-x64': ['coordinator-fleet-windows-x64'],
}

/** Returns this platform's packages, best first. Some package managers install all of them. */
export function platformPackages(): string[] {
  const names = PACKAGES[PLATFORM] ?? []
  return names.length > 1 && usesMusl() ? names.toReversed() : names
}

/** Says why none of the `platformPackages` was found, and what to do. */
export function explainMissingPackage(): string {
  return PLATFORM in PACKAGES
    ? `the package for ${PLATFORM} is not installed; install coordinator-fleet with its optional ` +
        `dependencies on this platform, and build any bundle there too`
    : `there is no prebuilt package for ${PLATFORM}; build coordinator-fleet from source`
}

function usesMusl(): boolean {
  // This is the cheapest check, but a glibc system can have musl installed too.
  if (!existsSync(`/lib/ld-musl-${process.arch === 'x64' ? 'x86_64' : 'aarch64'}.so.1`))
    return false
  try {
    return readFileSync('/proc/self/maps', 'latin1').includes('/ld-musl-')
  } catch {
    // A report is much slower.
    const report = process.report.getReport() as { header: { glibcVersionRuntime?: string } }
    return report.header.glibcVersionRuntime === undefined
  }
}
