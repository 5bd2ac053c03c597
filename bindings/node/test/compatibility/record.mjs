// Records the built or installed package's declarations.
//
// Usage: node test/compatibility/record.mjs [BASELINE]
import { cpSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, posix, relative } from 'node:path'

import { API, BASELINE, PACKAGE, PROJECT } from './baseline.mjs'
import { compile, resolveTypes } from './compiler.mjs'

const destination = join(process.argv[2] ?? BASELINE, API)

const base = dirname(resolveTypes(PACKAGE, PROJECT) ?? fail('build the package first'))
const { exports } = createRequire(import.meta.url)(`${PACKAGE}/package.json`)
/** @type {Record<string, string | null>} Each entry point's declaration file, if it has one. */
const entries = {}
for (const specifier of Object.keys(exports).map(path => posix.join(PACKAGE, path))) {
  const types = resolveTypes(specifier, PROJECT)
  entries[specifier] = types ? relative(base, types) : null
}
const roots = Object.values(entries).flatMap(file => (file ? [join(base, file)] : []))
const files = compile(roots)
  .getSourceFiles()
  .map(file => relative(base, file.fileName))
  .filter(file => !file.startsWith('..'))

rmSync(destination, { recursive: true, force: true })
for (const file of files) cpSync(join(base, file), join(destination, file))
writeFileSync(join(destination, 'entries.json'), `${JSON.stringify(entries, null, 2)}\n`)
console.log(`recorded ${destination}`)

/**
 * @param {string} message
 * @returns {never}
 */
function fail(message) {
  console.error(message)
  process.exit(1)
}
