import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'

import { API, BASELINE, hasPrograms, PACKAGE } from './compatibility/baseline.mjs'
import { check } from './compatibility/check.mjs'
import { transpile } from './compatibility/compiler.mjs'
import { NO_SAMPLE } from './compatibility/runtime.mjs'
import { ROOT, test } from './support/harness.mjs'

const SLOW = { timeout: 240_000 }
const RECORD = 'test/compatibility/record.mjs'

/** Each break: a pattern in the package's files, its replacement, and the expected report. */
const BREAKS = {
  'removed method': [/ announce\(metadata: .*;/g, '', /Node\.announce: was removed/],
  'renamed method': [/\btryLock\b/g, 'lockIfFree', /Node\.tryLock: was removed/],
  'renamed option': [/\btimeZone\b/g, 'zone', /ScheduleOptions\.timeZone: was removed/],
  'removed option': [/ priority\?: .*;/g, '', /ElectionOptions\.priority: was removed/],
  'removed nested option': [/ user\?: .*;/g, '', /Credentials\.user: was removed/],
  'narrower options type': [
    /( readLock.*options\??): LockOptions/g,
    '$1: TryLockOptions',
    /Node\.readLock\(\w+\)\.timeout: was removed/,
  ],
  'new required option': [/ refreshEvery\?:/g, ' refreshEvery:', /ItemOptions: .*refreshEvery/],
  'new required parameter': [/ owns\(key: string/g, '$&, seed: number', /Shard\.owns: Expected 2/],
  'removed parameter': [/( watchMembers\()options.*\):/g, '$1):', /Node\.watchMembers\(options\)/],
  'narrowed parameter': [/payload: string \| /g, 'payload: ', /Node\.publish: .*'string'/],
  'removed overload': [/ writeLock\(name: .*;/g, '', /Node\.writeLock: /],
  'renamed result field': [/\bloginRefused\b/g, 'refused', /Health\.loginRefused: was removed/],
  'retyped result field': [/ weight: number/g, ' weight: string', /Member\.weight: .*'string'/],
  'nullable result': [/( semaphore<T>.*Promise<T)>/g, '$1 | null>', /Node\.semaphore: .*null/],
  'method made async': [/ progress\(\): void/g, ' progress(): Promise<void>', /Lease\.progress: /],
  'wider callback argument': [/ warn\(message: string/g, '$& | Error', /Logger\.warn: /],
  'removed literal': [/'stalled' \| /g, '', /LossReason: no longer includes "stalled"/],
  'new literal in a result': [/ membership: (?=')/g, "$&'evicted' | ", /Health\.membership: /],
  'field that is only declared': [/this\.manual = .*/g, '', /ScheduledRun\.manual: is missing/],
  'export that is only declared': [/"TimeoutError", \{/g, '"Late", {', /TimeoutError: is missing/],
  'renamed error': [/name = 'ClosedError'/g, "name = 'Closed'", /ClosedError\.name: is now/],
  'changed base class': [
    /(?<!declare )(class InvalidError extends) \w+/g,
    '$1 Error',
    /InvalidError: is no longer an instance of `CoordinatorError`/,
  ],
  'removed helper': [/\bloseLease\b/g, 'dropLease', /loseLease: was removed/],
  'removed decorator': [/\bOnItem\b/g, 'OnEach', /OnItem: was removed/],
}
/** Only the call forms depend on this: the type of `load()` without a type argument. */
const CHANGED_DEFAULT_TYPE = [/ load<T = unknown>/g, ' load<T = string>']

const COMPATIBLE_CHANGES = [
  [/ announce\(metadata: .*;/g, '$& added(): void; private hidden;'],
  [/ owns\(key: string/g, '$&, seed?: number'],
  [/(?<!,) timeZone\?: string/g, ' added?: boolean; $& | { id: string }'],
  [/ loginRefused: string.*;/g, '$& added: number;'],
  [/payload: string \| /g, '$&ArrayBuffer | '],
  [/'stalled' \| /g, "$&'added' | "],
  [/ warn\(message: string/g, '$&, fields: object'],
  [/export declare function connect/g, 'export declare const added: 1; $&'],
  // Move members to a private base class.
  [
    /export declare class Service (.*)\{/g,
    'export declare class Service extends Base {}\nclass Base {',
  ],
]

test('the API is compatible with the baseline', SLOW, async t => {
  const report = await check(t.directory(ROOT), BASELINE)
  assert.ok(report.length === 0, `the package breaks the released API:\n${report.join('\n')}`)
})

if (hasPrograms()) {
  test('the released call forms run as ESM and CommonJS', async t => {
    const source = fs.readFileSync(join(BASELINE, 'node/call-forms.mts'), 'utf8')
    const children = ['m', 'c'].map(format => {
      const program = join(t.directory(ROOT), `call-forms.${format}js`)
      fs.writeFileSync(program, transpile(source, `call-forms.${format}ts`))
      return t.spawn([program])
    })
    for (const child of children) {
      assert.equal(await child.exited, 0)
      assert.deepEqual(child.lines, ['done'])
    }
  })
}

test('planted breaks are reported, and compatible changes are accepted', SLOW, async t => {
  // With a baseline of the installed package, deliberate breaks don't affect the planted ones.
  const baseline = t.directory()
  fs.cpSync(BASELINE, baseline, { recursive: true })
  assert.equal(await t.spawn([RECORD, baseline]).exited, 0)
  const [listed, stale] = ['OnShard', 'Node.lock'].map(it => `${API}: ${it}: was removed`)
  fs.writeFileSync(join(baseline, 'breaks.txt'), `${listed}\n${stale}\n`)

  // Checking the breaks one at a time would be slow.
  const edits = [...Object.values(BREAKS), CHANGED_DEFAULT_TYPE, [/\bOnShard\b/g, 'OnPart']]
  const report = (await check(editedPackage(t, edits), baseline)).join('\n')
  for (const [name, [, , expected]] of Object.entries(BREAKS)) {
    const line = new RegExp(`^${API}: ${expected.source}`, 'm')
    assert.match(report, line, `${name} wasn't reported:\n${report}`)
  }
  assert.ok(!report.includes(listed), report)
  assert.ok(report.includes(`stale entries from tests/released/breaks.txt:\n${stale}`), report)
  if (hasPrograms()) {
    assert.match(report, /call-forms\.mts:\d+: .*Exactly<string \| undefined, unknown>/)
  }

  fs.writeFileSync(join(baseline, 'breaks.txt'), '')
  const entries = (await check(editedPackage(t, COMPATIBLE_CHANGES), baseline)).slice(1)
  // A new type doesn't need a sample until it is released.
  const unexpected = entries.filter(it => !it.endsWith(NO_SAMPLE))
  assert.deepEqual(unexpected, [])
})

/** Returns a project that depends on an edited copy of the package. */
function editedPackage(t, edits) {
  const installed = dirname(createRequire(import.meta.url).resolve(`${PACKAGE}/package.json`))
  const project = t.directory(ROOT)
  const copy = join(project, 'node_modules', PACKAGE)
  fs.writeFileSync(join(project, 'package.json'), '{}')
  fs.cpSync(join(installed, 'package.json'), join(copy, 'package.json'))

  const unused = new Set(edits)
  for (const name of fs.readdirSync(join(installed, 'dist'), { recursive: true })) {
    const [from, to] = [installed, copy].map(root => join(root, 'dist', name))
    fs.mkdirSync(dirname(to), { recursive: true })
    if (name.endsWith('.node')) fs.symlinkSync(from, to)
    if (!/\.[cm]?[jt]s$/.test(name)) continue
    let text = fs.readFileSync(from, 'utf8')
    for (const edit of edits) {
      const edited = text.replace(edit[0], edit[1])
      if (edited !== text) unused.delete(edit)
      text = edited
    }
    fs.writeFileSync(to, text)
  }
  assert.deepEqual([...unused], [], 'update the patterns that no longer match')
  return project
}
