// Reads a package's API from its declaration files.
import ts from 'typescript'

/**
 * @typedef {object} Export
 * @property {string} name
 * @property {string} specifier The entry point that exports it.
 * @property {ts.Symbol} symbol
 * @property {ts.Type} [type] The type that it declares, if any.
 * @property {ts.Type} [value] Its own type, if it exists at run time.
 */

/** @typedef {'input' | 'output'} Direction Whether a program passes a value, or receives it. */

/** @typedef {{ item: string, text: string }} Problem */

const HIDDEN = ts.ModifierFlags.NonPublicAccessibilityModifier

/** @type {(type: ts.Type) => boolean} */
const isCallable = type => type.getCallSignatures().length > 0

export class Api {
  /** @type {Export[]} */
  exports = []
  #directory

  /**
   * @param {ts.Program} program
   * @param {Map<string, string>} entries The declaration file of each entry point.
   * @param {string} [directory] Members that are declared outside this directory are ignored.
   */
  constructor(program, entries, directory = '') {
    const checker = (this.checker = program.getTypeChecker())
    this.#directory = directory
    for (const [specifier, path] of entries) {
      const file = program.getSourceFile(path)
      const module = file && checker.getSymbolAtLocation(file)
      if (!module) throw new Error(`${path} is not a module`)
      const values = checker.getTypeOfSymbol(module)
      for (const exported of checker.getExportsOfModule(module)) {
        const isAlias = exported.flags & ts.SymbolFlags.Alias
        const symbol = isAlias ? checker.getAliasedSymbol(exported) : exported
        const isType = symbol.flags & ts.SymbolFlags.Type
        this.exports.push({
          name: exported.name,
          specifier,
          symbol,
          type: isType ? checker.getDeclaredTypeOfSymbol(symbol) : undefined,
          value: values.getProperty(exported.name) && checker.getTypeOfSymbol(symbol),
        })
      }
    }
  }

  /**
   * Returns the export that declares a type, or that it instantiates.
   *
   * @param {ts.Type} type
   */
  exportOf(type) {
    return this.exports.find(it => it.type && it.symbol === (type.aliasSymbol ?? type.symbol))
  }

  /**
   * Returns a type's public properties. `access` is the code that reads one, such as `.token`.
   *
   * @param {ts.Type} type
   */
  properties(type) {
    return type.getProperties().flatMap(symbol => {
      const declaration = symbol.declarations?.[0]
      const name = this.checker.symbolToString(symbol)
      if (!declaration || !this.#declares(declaration) || name.startsWith('#')) return []
      const modifiers = ts.getCombinedModifierFlags(declaration)
      if (modifiers & HIDDEN) return []
      const isField = symbol.flags & (ts.SymbolFlags.Property | ts.SymbolFlags.SetAccessor)
      return {
        name,
        access: name.startsWith('[') ? name : /^["']/.test(name) ? `[${name}]` : `.${name}`,
        type: this.checker.getTypeOfSymbol(symbol),
        isMethod: Boolean(symbol.flags & ts.SymbolFlags.Method),
        isOptional: Boolean(symbol.flags & ts.SymbolFlags.Optional),
        isWritable: Boolean(isField) && !(modifiers & ts.ModifierFlags.Readonly),
      }
    })
  }

  /**
   * Returns the signatures with which a type can be called or constructed.
   *
   * @param {ts.Type} type
   */
  signatures(type) {
    const all = [...type.getCallSignatures(), ...type.getConstructSignatures()]
    return all.filter(it => it.declaration && this.#declares(it.declaration))
  }

  /**
   * Returns a type, along with the members of its unions and its type arguments.
   *
   * @param {ts.Type} type
   */
  parts(type) {
    const parts = new Set([type])
    for (const part of parts) {
      const members = part.isUnionOrIntersection() ? part.types : []
      const reference = /** @type {ts.TypeReference} */ (part)
      const isReference = reference.objectFlags & ts.ObjectFlags.Reference
      const isGeneric = part.flags & ts.TypeFlags.Object && isReference
      const typeArguments = isGeneric ? this.checker.getTypeArguments(reference) : []
      // A callback's type arguments are reached through its signature.
      const aliasArguments = isCallable(part) ? [] : (part.aliasTypeArguments ?? [])
      for (const it of [...members, ...typeArguments, ...aliasArguments]) parts.add(it)
    }
    return [...parts]
  }

  /** Returns the directions in which each exported type is used. */
  directions() {
    /** @type {Map<Export | ts.Type, Set<Direction>>} */
    const found = new Map()
    /** @type {(key: Export | ts.Type, direction: Direction) => boolean} */
    const mark = (key, direction) => {
      if (found.get(key)?.has(direction)) return false
      found.set(key, (found.get(key) ?? new Set()).add(direction))
      return true
    }
    /** @type {(type: ts.Type, direction: Direction) => void} */
    const visit = (type, direction) => {
      for (const part of this.parts(type)) {
        // A program can't implement a class, so it only passes back what it has received.
        const isClass = Boolean(this.exportOf(part)?.symbol.flags & ts.SymbolFlags.Class)
        if (isClass && direction === 'input') continue
        // Visit a generic class only once, but visit `Work` once for each type of lease.
        const isNew = mark(this.exportOf(part) ?? part, direction)
        if (!isNew && !(isCallable(part) && mark(part, direction))) continue
        for (const base of part.getBaseTypes() ?? []) visit(base, direction)
        for (const property of this.properties(part)) visit(property.type, direction)
        for (const signature of this.signatures(part)) {
          visit(signature.getReturnType(), direction)
          for (const parameter of signature.parameters) {
            const opposite = direction === 'input' ? 'output' : 'input'
            visit(this.checker.getTypeOfSymbol(parameter), opposite)
          }
        }
      }
    }
    for (const { type, value, symbol } of this.exports) {
      if (type && symbol.flags & ts.SymbolFlags.Class) visit(type, 'output')
      if (value) visit(value, 'output')
    }
    /** @type {Set<Direction>} The package never returns a type that nothing refers to. */
    const unused = new Set(['input'])
    return new Map(this.exports.map(it => [it, found.get(it) ?? unused]))
  }

  /** @param {ts.Node} declaration */
  #declares(declaration) {
    return declaration.getSourceFile().fileName.startsWith(this.#directory)
  }
}
