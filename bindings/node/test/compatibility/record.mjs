// Records the built or installed package's declarations.
//
// Usage: node test/compatibility/record.mjs NAME [--releases DIRECTORY]
import { cpSync, existsSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, posix, relative } from 'node:path'
import { parseArgs } from 'node:util'

import { compile, resolveTypes } from './compiler.mjs'
import { PACKAGE, PROJECT, RELEASES } from './recordings.mjs'

const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: { releases: { type: 'string', default: RELEASES } },
})
if (positionals.length !== 1) fail('usage: record.mjs NAME [--releases DIRECTORY]')
const destination = join(values.releases, positionals[0], 'node')
if (existsSync(destination)) fail(`${destination} already exists; a recording is never overwritten`)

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

for (const file of files) cpSync(join(base, file), join(destination, 'api', file))
writeFileSync(join(destination, 'api/entries.json'), `${JSON.stringify(entries, null, 2)}\n`)
console.log(`recorded ${destination}`)

/**
 * @param {string} message
 * @returns {never}
 */
function fail(message) {
  console.error(message)
  process.exit(1)
}
