// Checks that a package is compatible with recorded releases. Additions are compatible, except for
// a new value in a union that programs receive, which would break an exhaustive `switch`.
//
// The declarations don't include defaults, so only the behavioral tests notice if those change.
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

import { Api } from './api.mjs'
import { compile, errorsIn, resolveTypes } from './compiler.mjs'
import { releaseOf } from './recordings.mjs'
import { findRemovals } from './removals.mjs'
import { loadPackage } from './runtime.mjs'
import { usage } from './usage.mjs'

/** @import { Problem } from './api.mjs' */

/**
 * Returns a line for each incompatibility, in the form `RELEASE: ITEM: PROBLEM`.
 *
 * @param {string} project A scratch directory from which the package can be imported.
 * @param {string[]} recordings
 */
export async function check(project, recordings) {
  const checkAtRunTime = await loadPackage(project)
  const lines = []
  for (const recording of recordings) {
    // The copy can import the package and its dependencies.
    const copy = join(project, releaseOf(recording))
    cpSync(recording, copy, { recursive: true })
    const { recorded, current, specifiers } = readApis(copy)
    const problems = [
      ...findRemovals(recorded, current),
      ...findTypeErrors(recorded, copy),
      ...(await checkAtRunTime(recorded, specifiers)),
    ]
    // Several checks usually object to the same item. The first has the clearest message.
    const first = problems.filter((it, i) => problems.findIndex(p => p.item === it.item) === i)
    lines.push(...first.map(({ item, text }) => `${releaseOf(recording)}: ${item}: ${text}`))
  }
  return lines
}

/** @param {string} recording */
function readApis(recording) {
  const directory = join(recording, 'api')
  /** @type {Record<string, string | null>} */
  const entries = JSON.parse(readFileSync(join(directory, 'entries.json'), 'utf8'))
  const [before, after] = [new Map(), new Map()]
  for (const [specifier, file] of Object.entries(entries)) {
    const types = resolveTypes(specifier, recording)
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
 * @param {string} recording
 * @returns {Problem[]}
 */
function findTypeErrors(recorded, recording) {
  const lines = usage(recorded)
  const source = lines.map(([, code]) => `${code};\n`).join('')
  const [forms, commonForms] = ['mts', 'cts'].map(it => join(recording, `call-forms.${it}`))
  /** @type {Map<string, (line: number) => string>} Names the item on each line of a file. */
  const files = new Map()
  for (const file of ['usage.mts', 'usage.cts'].map(name => join(recording, name))) {
    writeFileSync(file, source)
    files.set(file, line => lines[line][0])
  }
  if (existsSync(forms)) {
    cpSync(forms, commonForms)
    for (const file of [forms, commonForms]) files.set(file, line => `call-forms.mts:${line + 1}`)
  }
  const program = compile([...files.keys()])
  return [...files].flatMap(([file, itemOn]) =>
    errorsIn(program, file).map(({ line, text }) => ({ item: itemOn(line), text })),
  )
}
