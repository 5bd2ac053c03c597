// Runs the TypeScript compiler with the settings of a strict user project.
import { join } from 'node:path'

import ts from 'typescript'

import { PROJECT } from './baseline.mjs'

/** @type {ts.CompilerOptions} */
const OPTIONS = {
  strict: true,
  module: ts.ModuleKind.NodeNext,
  target: ts.ScriptTarget.ES2025,
  lib: ['lib.es2025.d.ts'],
  types: ['node'],
  typeRoots: [join(PROJECT, 'node_modules/@types')],
}

// Parsing the standard library takes longer than the checks, so all programs share their files.
/** @type {Map<string, ts.SourceFile | undefined>} */
const parsed = new Map()
const host = ts.createCompilerHost(OPTIONS)
const parse = host.getSourceFile
/** @type {typeof parse} */
host.getSourceFile = (path, ...rest) => {
  if (!parsed.has(path)) parsed.set(path, parse(path, ...rest))
  return parsed.get(path)
}

/**
 * Loads files and their imports. A file must not change once it has been loaded.
 *
 * @param {string[]} files
 */
export function compile(files) {
  return ts.createProgram(files, OPTIONS, host)
}

/**
 * Returns the declaration file that an ES module in `directory` gets for an import.
 *
 * @param {string} specifier
 * @param {string} directory
 */
export function resolveTypes(specifier, directory) {
  const [from, mode] = [join(directory, 'index.mts'), /** @type {const} */ (ts.ModuleKind.ESNext)]
  const found = ts.resolveModuleName(specifier, from, OPTIONS, host, undefined, undefined, mode)
  const file = found.resolvedModule?.resolvedFileName
  return file && /\.d\.[cm]?ts$/.test(file) ? file : undefined
}

/**
 * Returns the errors in a file. Lines are numbered from 0.
 *
 * @param {ts.Program} program
 * @param {string} path
 */
export function errorsIn(program, path) {
  const file = program.getSourceFile(path)
  if (!file) throw new Error(`${path} is not part of the program`)
  const errors = [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)]
  return errors.map(({ start = 0, messageText }) => ({
    line: file.getLineAndCharacterOfPosition(start).line,
    text: ts.flattenDiagnosticMessageText(messageText, '\n').replace(/\n\s*/g, ' '),
  }))
}

/**
 * Converts TypeScript to JavaScript without checking it. The extension selects the module format.
 *
 * @param {string} source
 * @param {string} fileName
 */
export function transpile(source, fileName) {
  return ts.transpileModule(source, { compilerOptions: OPTIONS, fileName }).outputText
}
