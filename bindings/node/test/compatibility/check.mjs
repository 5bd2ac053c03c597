// Checks that a package is compatible with the baseline. Additions are compatible, except for
// a new value in a union that programs receive, which would break an exhaustive `switch`.
//
// The declarations don't include defaults, so only the behavioral tests notice if those change.
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

import { Api } from './api.mjs'
import { API, hasPrograms } from './baseline.mjs'
import { compile, errorsIn, resolveTypes } from './compiler.mjs'
import { findRemovals } from './removals.mjs'
import { loadPackage } from './runtime.mjs'
import { usage } from './usage.mjs'

/** @import { Problem } from './api.mjs' */

const CALL_FORMS = 'call-forms.mts'

/**
 * Returns a report, which is empty if `breaks.txt` lists exactly the incompatibilities.
 *
 * @param {string} project A scratch directory from which the package can be imported.
 * @param {string} baseline
 */
export async function check(project, baseline) {
  const checkAtRunTime = await loadPackage(project)
  // The copy can import the package and its dependencies.
  const copy = join(project, 'snapshot')
  cpSync(join(baseline, 'node'), copy, { recursive: true })
  const { recorded, current, specifiers } = readApis(copy)
  const problems = [
    ...findRemovals(recorded, current),
    ...findTypeErrors(recorded, copy, hasPrograms(baseline)),
    ...(await checkAtRunTime(recorded, specifiers)),
  ]
  // Several checks usually object to the same item. The first has the clearest message.
  const first = problems.filter((it, i) => problems.findIndex(p => p.item === it.item) === i)
  const lines = first.map(({ item, text }) => `${item}: ${text}`)

  const found = lines.filter(it => !it.startsWith(CALL_FORMS)).map(it => `${API}: ${it}`)
  const breaks = readFileSync(join(baseline, 'breaks.txt'), 'utf8').split('\n')
  const listed = breaks.filter(it => it.startsWith(`${API}: `))
  const unlisted = found.filter(it => !listed.includes(it))
  const stale = listed.filter(it => !found.includes(it))
  const inForms = lines.filter(it => it.startsWith(CALL_FORMS))
  return Object.entries({
    'undo these breaks, or add them to tests/released/breaks.txt:': unlisted,
    'delete these stale entries from tests/released/breaks.txt:': stale,
    'undo these breaks, or edit the call forms in tests/released/breaks.txt:': inForms,
  }).flatMap(([advice, entries]) => (entries.length > 0 ? [advice, ...entries] : []))
}

/** @param {string} snapshot */
function readApis(snapshot) {
  const directory = join(snapshot, 'api')
  /** @type {Record<string, string | null>} */
  const entries = JSON.parse(readFileSync(join(directory, 'entries.json'), 'utf8'))
  const [before, after] = [new Map(), new Map()]
  for (const [specifier, file] of Object.entries(entries)) {
    const types = resolveTypes(specifier, snapshot)
    if (file) before.set(specifier, join(directory, file))
    if (types) after.set(specifier, types)
  }
  const program = compile([...before.values(), ...after.values()])
  return {
    recorded: new Api(program, before, directory),
    current: new Api(program, after),
    specifiers: Object.keys(entries),
  }
}

/**
 * Compiles a use of each member, and the call forms, both as ESM and as CommonJS.
 *
 * @param {Api} recorded
 * @param {string} snapshot
 * @param {boolean} withCallForms
 * @returns {Problem[]}
 */
function findTypeErrors(recorded, snapshot, withCallForms) {
  const lines = usage(recorded)
  const source = lines.map(([, code]) => `${code};\n`).join('')
  const [forms, commonForms] = ['mts', 'cts'].map(it => join(snapshot, `call-forms.${it}`))
  /** @type {Map<string, (line: number) => string>} Names the item on each line of a file. */
  const files = new Map()
  for (const file of ['usage.mts', 'usage.cts'].map(name => join(snapshot, name))) {
    writeFileSync(file, source)
    files.set(file, line => lines[line][0])
  }
  if (withCallForms) {
    cpSync(forms, commonForms)
    for (const file of [forms, commonForms]) files.set(file, line => `${CALL_FORMS}:${line + 1}`)
  }
  const program = compile([...files.keys()])
  return [...files].flatMap(([file, itemOn]) =>
    errorsIn(program, file).map(({ line, text }) => ({ item: itemOn(line), text })),
  )
}
