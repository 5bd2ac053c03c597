#!/usr/bin/env node
// The `coordinator` command, which starts the native program in this platform's package.
import { spawn } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { constants } from 'node:os'
import { dirname, join } from 'node:path'

import { explainMissingPackage, platformPackages } from './platform.js'

/** A terminal sends these to both processes. Repeating SIGINT would count as a second Ctrl-C. */
const FROM_TERMINAL: NodeJS.Signals[] = ['SIGINT', 'SIGQUIT', 'SIGWINCH']
const FROM_PROCESSES: NodeJS.Signals[] = ['SIGTERM', 'SIGHUP', 'SIGUSR1', 'SIGUSR2']

const isWindows = process.platform === 'win32'
const directory = dirname(findPrebuiltAddon() ?? fail(explainMissingPackage()))
const program = join(directory, isWindows ? 'coordinator.exe' : 'coordinator')
const args = process.argv.slice(2)

// Node 22.15 and later can replace itself, so that the program receives every signal directly.
const { execve } = process as {
  execve?: (file: string, args: string[], env: NodeJS.ProcessEnv) => never
}
if (execve && !isWindows) execve(program, [program, ...args], process.env)
else runAsChild()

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

function runAsChild(): void {
  const ignored = isWindows || hasTerminal() ? FROM_TERMINAL : []
  // Handle signals first, so that one can't end this process and leave the program running.
  for (const signal of isWindows ? ['SIGINT' as const] : [...FROM_TERMINAL, ...FROM_PROCESSES]) {
    process.on(signal, () => ignored.includes(signal) || child.kill(signal))
  }
  const child = spawn(program, args, { stdio: 'inherit' })
  child.on('error', error => fail(`cannot run ${program}: ${error.message}`))
  child.on('exit', (code, signal) => process.exit(signal ? 128 + constants.signals[signal] : code))
}

function hasTerminal(): boolean {
  try {
    closeSync(openSync('/dev/tty', 'r'))
    return true
  } catch {
    return false
  }
}

function fail(message: string): never {
  console.error(`coordinator: ${message}`)
  process.exit(1)
}
