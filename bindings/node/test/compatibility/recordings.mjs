// Finds and reads the recordings of past releases. Each one, `tests/released/NAME/node`, contains:
//
// - `api`: the release's declaration files, and `entries.json`, which lists its entry points.
// - `call-forms.mts` (optional): calls that depend on type inference, and every option. It must
//   compile and run both as ESM and as CommonJS.
//
// `cargo xtask bindings test` adds the release's `README.md` and `examples` from git. Their programs
// run in the same tests as today's.
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'

export const PACKAGE = 'coordinator-fleet'
export const PROJECT = fileURLToPath(new URL('../..', import.meta.url))
export const RELEASES = join(PROJECT, '../../tests/released')

/** The names of the README's code blocks, in order. They are the same in every release. */
const README_PROGRAMS = ['job', 'shards', 'fence']

/** Returns the directory of each recorded release. */
export function recordings() {
  const found = readdirSync(RELEASES)
    .map(name => join(RELEASES, name, 'node'))
    .filter(existsSync)
  if (found.length === 0) throw new Error(`no recordings match ${RELEASES}/*/node`)
  return found
}

/** @param {string} recording */
export const releaseOf = recording => basename(dirname(recording))

/** Returns whether a directory has its version's README and examples. */
export const hasPrograms = (/** @type {string} */ it) => existsSync(join(it, 'README.md'))

/** Returns the programs in the current or a released README, by name. */
export function readmePrograms(directory = PROJECT) {
  const readme = readFileSync(join(directory, 'README.md'), 'utf8')
  const blocks = [...readme.matchAll(/```js\n(.*?)```/gs)]
  if (blocks.length !== README_PROGRAMS.length) {
    throw new Error("README_PROGRAMS must name each of the README's code blocks")
  }
  return Object.fromEntries(blocks.map((block, i) => [README_PROGRAMS[i], block[1]]))
}

/**
 * Returns the current and released versions of a README program.
 *
 * @param {string} name
 */
export function readmeVersions(name) {
  return versions(name, directory => readmePrograms(directory)[name])
}

/**
 * Returns the current and released versions of an example.
 *
 * @param {string} file
 */
export function exampleVersions(file) {
  return versions(file, directory => readIfExists(join(directory, 'examples', file)))
}

/**
 * Identical versions are returned once, with a label such as `current, 39d64bfd`.
 *
 * @param {string} name
 * @param {(directory: string) => string | undefined} read
 */
function versions(name, read) {
  const current = read(PROJECT)
  /** @type {Map<string, string[]>} */
  const labels = new Map(current ? [[current, ['current']]] : [])
  for (const recording of recordings().filter(hasPrograms)) {
    const source = read(recording)
    if (source) labels.set(source, [...(labels.get(source) ?? []), releaseOf(recording)])
  }
  if (labels.size === 0) throw new Error(`no version of ${name} exists`)
  return [...labels].map(([source, same]) => ({ label: same.join(', '), source }))
}

/** @param {string} path */
function readIfExists(path) {
  return existsSync(path) ? readFileSync(path, 'utf8') : undefined
}
