// Writes a program that uses every member of a recorded API. In that program, the names of exported
// types refer to the current package, so the compiler checks one member at a time. Comparing whole
// types wouldn't work: private members make two copies of a class incompatible, and methods are
// compared bivariantly, which allows a parameter to become narrower.
import ts from 'typescript'

/** @import { Api, Direction, Export } from './api.mjs' */
/** @typedef {[item: string, code: string]} Line */

/** Unions that can gain values, because they mirror `#[non_exhaustive]` enums in Rust. */
const OPEN_UNIONS = ['LossReason']

const FORMAT =
  ts.TypeFormatFlags.NoTruncation | ts.TypeFormatFlags.UseAliasDefinedOutsideCurrentScope

/**
 * Returns the program's lines, each with the item that it checks.
 *
 * @param {Api} api
 * @returns {Line[]}
 */
export function usage(api) {
  // This turns a method into a function type, whose parameters are compared strictly.
  const strict = 'type $Strict<F> = F extends (...args: infer A) => infer R ? (...args: A) => R : F'
  /** @type {Line[]} */
  const lines = [['', strict]]
  const imported = new Set()
  for (const [exported, directions] of api.directions()) {
    const { name, specifier, type, value } = exported
    if (imported.has(name)) continue
    imported.add(name)
    lines.push([name, `import ${value ? '' : 'type '}{ ${name} } from '${specifier}'`])
    if (value) lines.push(...useValue(api, name, value))
    if (type) lines.push(...useType(api, exported, type, directions))
  }
  return lines
}

/**
 * @param {Api} api
 * @param {string} name
 * @param {ts.Type} type
 * @returns {Generator<Line>}
 */
function* useValue(api, name, type) {
  const isClass = type.getConstructSignatures().length > 0
  if (!isClass) {
    for (const code of read(api, name, type)) yield [name, code]
    return
  }
  // A class whose constructor is `@internal` gets a default one, which has no declaration.
  for (const signature of type.getConstructSignatures().filter(it => it.declaration)) {
    for (const code of call(api, `new ${name}`, signature)) yield [name, code]
  }
  for (const { access, type: member } of api.properties(type)) {
    for (const code of read(api, name + access, member)) yield [name + access, code]
  }
}

/**
 * @param {Api} api
 * @param {Export} exported
 * @param {ts.Type} type
 * @param {Set<Direction>} directions
 * @returns {Generator<Line>}
 */
function* useType(api, { name, symbol }, type, directions) {
  const declaration = /** @type {ts.InterfaceDeclaration} */ (symbol.declarations?.[0])
  const parameters = [...(declaration.typeParameters ?? [])]
  const self = name + typeArguments(parameters)
  /** @type {(code: string) => string} Puts a value of the current type in scope, as `it`. */
  const scope = code => `void function ${typeParameters(parameters)}(it: ${self}) { ${code} }`
  yield [name, scope(`let _: ${name}${typeArguments(parameters.filter(it => !it.default))}`)]

  if (symbol.flags & ts.SymbolFlags.TypeAlias && !isRecord(type)) {
    const recorded = api.checker.typeToString(
      type,
      undefined,
      FORMAT | ts.TypeFormatFlags.InTypeAlias,
    )
    if (directions.has('input')) yield [name, scope(pass(recorded, self))]
    if (directions.has('output') && !OPEN_UNIONS.includes(name)) {
      yield [name, scope(pass(self, recorded))]
    }
    return
  }

  const properties = api.properties(type)
  if (directions.has('input')) {
    const required = properties.filter(it => !it.isOptional).map(it => `${it.name}: any`)
    yield [name, scope(pass(`{ ${required.join(', ')} }`, self))]
  }
  if (directions.has('output')) {
    for (const base of type.getBaseTypes() ?? []) yield [name, scope(pass(self, print(api, base)))]
  }
  for (const { access, type: member, isWritable } of properties) {
    const [item, value] = [name + access, `it${access}`]
    if (isWritable) yield [item, scope(`${value} = ${value}`)]
    if (directions.has('input')) {
      const accept = `const read = () => ${value}; type Current = $Strict<ReturnType<typeof read>>`
      yield [item, scope(`${accept}; ${pass(print(api, member), 'Current')}`)]
    }
    if (directions.has('output')) {
      for (const code of read(api, value, member)) yield [item, scope(code)]
    }
  }
}

/**
 * Returns statements that call a function, or read any other value.
 *
 * @param {Api} api
 * @param {string} value
 * @param {ts.Type} type
 */
function read(api, value, type) {
  const signatures = type.getCallSignatures()
  if (signatures.length > 0) return signatures.flatMap(signature => call(api, value, signature))
  return [`void function (): ${print(api, type)} { return ${value} }`]
}

/**
 * Returns calls with and without each optional argument, and with explicit type arguments.
 *
 * @param {Api} api
 * @param {string} callee
 * @param {ts.Signature} signature
 */
function call(api, callee, signature) {
  const declaration = /** @type {ts.SignatureDeclaration} */ (signature.declaration)
  const generics = [...(declaration.typeParameters ?? [])]
  const parameters = signature.parameters.map((symbol, position) => {
    const node = /** @type {ts.ParameterDeclaration} */ (symbol.valueDeclaration)
    return {
      name: `${node.dotDotDotToken ? '...' : ''}$${position}`,
      type: print(api, api.checker.getTypeOfSymbol(symbol)),
      isOptional: Boolean(node.questionToken ?? node.dotDotDotToken),
    }
  })
  const names = parameters.map(it => it.name)
  const calls = [`${callee}${typeArguments(generics)}(${names})`, `${callee}(${names})`]
  parameters.forEach(({ isOptional }, position) => {
    if (isOptional) calls.push(`${callee}(${names.slice(0, position)})`)
  })
  const head = `${typeParameters(generics)}(${parameters.map(it => `${it.name}: ${it.type}`)})`
  const result = print(api, signature.getReturnType())
  return [...new Set(calls)].map(code => `void function ${head}: ${result} { return ${code} }`)
}

/** @type {(from: string, to: string) => string} */
const pass = (from, to) => `void function (value: ${from}): ${to} { return value }`

/** @type {(api: Api, type: ts.Type) => string} */
const print = (api, type) => api.checker.typeToString(type, undefined, FORMAT)

/** @type {(type: ts.Type) => boolean} */
const isRecord = type => type.symbol?.declarations?.some(ts.isTypeLiteralNode) ?? false

/** @type {(parameters: ts.TypeParameterDeclaration[]) => string} */
const typeParameters = parameters => brackets(parameters.map(it => it.getText()))

/** @type {(parameters: ts.TypeParameterDeclaration[]) => string} */
const typeArguments = parameters => brackets(parameters.map(it => it.name.text))

/** @type {(items: string[]) => string} */
const brackets = items => (items.length > 0 ? `<${items.join(', ').replace(/\s+/g, ' ')}>` : '')
