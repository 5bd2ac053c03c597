// Checks that a recorded API exists at run time, and not just in the declarations.
import { writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'

import { PACKAGE } from './baseline.mjs'
import { samples } from './samples.mjs'

/** @import { Api, Export, Problem } from './api.mjs' */

export const NO_SAMPLE = 'needs an entry in test/compatibility/samples.mjs'

/**
 * Loads the package that `project` depends on, and returns a function that checks it.
 *
 * @param {string} project
 */
export async function loadPackage(project) {
  const loader = join(project, 'load.mjs')
  writeFileSync(loader, 'export default specifier => import(specifier)\n')
  const require = createRequire(loader)
  const { default: load } = await import(pathToFileURL(loader).href)
  const values = await samples({ ...require(PACKAGE), ...require(`${PACKAGE}/nestjs`) }, file =>
    require(join(dirname(require.resolve(PACKAGE)), file)),
  )

  /** @type {(api: Api, specifiers: string[]) => Promise<Problem[]>} */
  return async (api, specifiers) => {
    /** @type {Problem[]} */
    const problems = []
    /** @type {Map<string, Record<string, any>>} */
    const modules = new Map()
    for (const specifier of specifiers) {
      try {
        const required = require(specifier)
        modules.set(specifier, required)
        const names = api.exports.filter(it => it.value && it.specifier === specifier)
        const imported = names.length > 0 ? await load(specifier) : {}
        for (const { name } of names) {
          if (required[name] === undefined)
            problems.push({ item: name, text: 'is missing from `require`' })
          else if (imported[name] !== required[name]) {
            problems.push({ item: name, text: 'differs between `import` and `require`' })
          }
        }
      } catch (error) {
        problems.push({ item: specifier, text: `cannot be loaded: ${error}` })
      }
    }
    for (const [exported, directions] of api.directions()) {
      const module = modules.get(exported.specifier)
      if (module && directions.has('output')) {
        problems.push(...checkInstance(api, exported, module, values.get(exported.name)))
      }
    }
    return problems
  }
}

/**
 * @param {Api} api
 * @param {Export} exported
 * @param {Record<string, any>} module
 * @param {PromiseSettledResult<unknown> | undefined} sample
 * @returns {Generator<Problem>}
 */
function* checkInstance(api, { name, type, value }, module, sample) {
  if (!type?.isClassOrInterface() || (value && !module[name])) return
  const isError = value && type.getProperty('stack')
  const needsOnlyMessage = isError && module[name].length <= 1
  if (!needsOnlyMessage && sample?.status !== 'fulfilled') {
    yield { item: name, text: sample ? `cannot be obtained: ${sample.reason}` : NO_SAMPLE }
    return
  }
  const instance = sample?.status === 'fulfilled' ? sample.value : new module[name]('message')

  // Programs identify errors by their name as well as their class.
  if (isError && instance.name !== name) {
    yield { item: `${name}.name`, text: `is now '${instance.name}'` }
  }
  const lineage = new Set([type.symbol.name])
  const bases = new Set(type.getBaseTypes())
  for (const base of bases) {
    lineage.add(base.symbol.name)
    for (const it of base.getBaseTypes() ?? []) bases.add(it)
  }
  for (const base of lineage) {
    const constructor = base === 'Error' ? Error : module[base]
    if (constructor && !(instance instanceof constructor)) {
      yield { item: name, text: `is no longer an instance of \`${base}\`` }
    }
  }

  for (const property of api.properties(type).filter(it => !it.isOptional)) {
    const symbol = /^\[Symbol\.(\w+)\]$/.exec(property.name)?.[1]
    const key = symbol ? Reflect.get(Symbol, symbol) : property.name
    // A field that is never assigned exists, but is undefined. Getters can throw, so skip those.
    const mayBeUndefined = api.checker.isTypeAssignableTo(
      api.checker.getUndefinedType(),
      property.type,
    )
    const isUnset = Object.hasOwn(instance, key) && instance[key] === undefined && !mayBeUndefined
    if (property.isMethod ? typeof instance[key] !== 'function' : !(key in instance) || isUnset) {
      yield { item: name + property.access, text: 'is missing at run time' }
    }
  }
}
