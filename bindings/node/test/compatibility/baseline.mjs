// Finds and reads the baseline. Its snapshot of this package, `tests/released/node`, contains:
//
// - `api`: the release's declaration files, and `entries.json`, which lists its entry points.
// - `call-forms.mts`: calls that depend on type inference, and every option. It must compile and
//   run both as ESM and as CommonJS.
//
// `cargo xtask bindings test` adds the release's README, guides and examples from git, and applies
// the edits in `breaks.txt` to them and to the call forms. They run in the same tests as today's
// programs.
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

export const PACKAGE = 'coordinator-fleet'
export const PROJECT = fileURLToPath(new URL('../..', import.meta.url))
export const BASELINE = join(PROJECT, '../../tests/released')
/** The declarations' path in the baseline, which also labels their entries in `breaks.txt`. */
export const API = 'node/api'

/** The names of the README's code blocks, in order. */
const README_PROGRAMS = ['job', 'shards', 'fence']

/** Returns whether xtask has added the release's programs to a baseline. */
export const hasPrograms = (baseline = BASELINE) => existsSync(join(baseline, 'docs'))

/** Returns the programs in the current or the released README, by name. */
export function readmePrograms(directory = PROJECT) {
  const readme = readFileSync(join(directory, 'README.md'), 'utf8')
  const blocks = [...readme.matchAll(/```js\n(.*?)```/gs)]
  if (blocks.length !== README_PROGRAMS.length) {
    throw new Error("README_PROGRAMS must name each of the README's code blocks")
  }
  return Object.fromEntries(blocks.map((block, i) => [README_PROGRAMS[i], block[1]]))
}

/** @param {string} name */
export function readmeVersions(name) {
  return versions(project => [{ source: readmePrograms(project)[name] }])
}

/** @param {string} file */
export function exampleVersions(file) {
  return versions(project => [{ source: readFileSync(join(project, 'examples', file), 'utf8') }])
}

/**
 * Returns the current programs, and the released ones that differ from them.
 *
 * @template {{ source: string }} T
 * @param {(project: string) => T[]} read Reads from one version's `bindings/node`.
 */
export function versions(read) {
  const current = read(PROJECT)
  const released = hasPrograms() ? read(join(BASELINE, 'bindings/node')) : []
  const known = new Set(current.map(it => JSON.stringify(it)))
  const changed = released.filter(it => !known.has(JSON.stringify(it)))
  return [
    ...current.map(it => ({ ...it, label: 'current' })),
    ...changed.map(it => ({ ...it, label: 'released' })),
  ]
}
