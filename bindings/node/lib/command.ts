#!/usr/bin/env node
// The `coordinator` command, which starts the native program in this platform's package.
import { spawn } from 'node:child_process'
import { constants } from 'node:os'
import { dirname, join } from 'node:path'

import { explainMissingPackage, platformPackages } from './platform.js'

const isWindows = process.platform === 'win32'
const directory = dirname(findPrebuiltAddon() ?? fail(explainMissingPackage()))
const program = join(directory, isWindows ? 'coordinator.exe' : 'coordinator')
const args = process.argv.slice(2)

if (process.execve && !isWindows) {
  // Replace this process, so that the program receives every signal directly.
  try {
    process.execve(program, [program, ...args], process.env)
  } catch (error) {
    cannotRun(error as Error)
  }
} else {
  runAsChild()
}

/** Returns the path of the addon in this platform's package. The command is next to it. */
function findPrebuiltAddon(): string | undefined {
  for (const name of platformPackages()) {
    try {
      return require.resolve(name)
    } catch {
      // Try the other C library's package.
    }
  }
  return undefined
}

/** Windows can't replace a process. */
function runAsChild(): void {
  // The console sends Ctrl-C to both processes. It must not end this one before the program.
  process.on('SIGINT', () => undefined)
  const child = spawn(program, args, { stdio: 'inherit' })
  child.on('error', cannotRun)
  child.on('exit', (code, signal) => process.exit(signal ? 128 + constants.signals[signal] : code))
}

function cannotRun(error: Error): never {
  fail(`cannot run ${program}: ${error.message}`)
}

function fail(message: string): never {
  console.error(`coordinator: ${message}`)
  process.exit(1)
}
