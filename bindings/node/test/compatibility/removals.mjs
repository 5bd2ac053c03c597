// Finds removed exports, properties and literal values. Assignability isn't enough for these: an
// object with an extra option is assignable to a type without it, but the package would reject it.
import ts from 'typescript'

/** @import { Api, Problem } from './api.mjs' */

const ANYTHING = ts.TypeFlags.Any | ts.TypeFlags.Unknown

/**
 * @param {Api} recorded
 * @param {Api} current
 * @returns {Problem[]}
 */
export function findRemovals(recorded, current) {
  const problems = []
  /** @type {{ item: string, before: ts.Type[], after: ts.Type[] }[]} */
  const queue = []
  for (const { name, specifier, type, value } of recorded.exports) {
    const now = current.exports.find(it => it.name === name && it.specifier === specifier)
    if (!now) problems.push({ item: name, text: 'was removed' })
    if (type && now?.type) queue.push({ item: name, before: [type], after: [now.type] })
    if (value && now?.value) queue.push({ item: name, before: [value], after: [now.value] })
  }

  // The search is breadth first, so each removal is reported under its shortest path.
  const roots = new Set(queue)
  /** @type {Map<ts.Type, ts.Type[][]>} The current types that each type has been compared with. */
  const compared = new Map()
  for (const entry of queue) {
    const after = entry.after.flatMap(type => current.parts(type))
    if (entry.after.some(type => type.flags & ANYTHING)) continue
    const before = entry.before.flatMap(type => recorded.parts(type))
    const unchecked = before.filter(type => {
      // An exported type is compared under its own name, unless another type has replaced it.
      const exported = roots.has(entry) ? undefined : recorded.exportOf(type)
      if (exported && after.some(it => current.exportOf(it)?.name === exported.name)) return false
      // The compiler notices if a class has been replaced.
      if (exported && exported.symbol.flags & ts.SymbolFlags.Class) return false
      const previous = compared.get(type) ?? []
      if (previous.some(types => types.every(it => after.includes(it)))) return false
      return compared.set(type, [...previous, after])
    })

    for (const literal of unchecked.filter(type => type.isLiteral())) {
      if (after.some(type => includes(current.checker, type, literal))) continue
      const text = `no longer includes ${recorded.checker.typeToString(literal)}`
      problems.push({ item: entry.item, text })
    }
    const remaining = children(current, after)
    for (const [key, { label, types }] of children(recorded, unchecked)) {
      const [item, now] = [entry.item + label, remaining.get(key)]
      if (now) queue.push({ item, before: types, after: now.types })
      else problems.push({ item, text: 'was removed' })
    }
  }
  return problems
}

/**
 * @param {ts.TypeChecker} checker
 * @param {ts.Type} type
 * @param {ts.Type} literal
 */
function includes(checker, type, literal) {
  return !(type.flags & ANYTHING) && checker.isTypeAssignableTo(literal, type)
}

/**
 * Returns the properties, parameters and results of some types. Overloads are merged by position.
 *
 * @param {Api} api
 * @param {ts.Type[]} parents
 */
function children(api, parents) {
  /** @type {Map<string | number, { label: string, types: ts.Type[] }>} */
  const found = new Map()
  /** @type {(key: string | number, label: string, type: ts.Type) => void} */
  const add = (key, label, type) => {
    found.set(key, { label, types: [...(found.get(key)?.types ?? []), type] })
  }
  for (const parent of parents.filter(type => type.flags & ts.TypeFlags.Object)) {
    for (const { access, type } of api.properties(parent)) add(access, access, type)
    for (const signature of api.signatures(parent)) {
      add('()', '()', signature.getReturnType())
      signature.parameters.forEach(({ name }, position) => {
        add(position, `(${name})`, signature.getTypeParameterAtPosition(position))
      })
    }
  }
  return found
}
