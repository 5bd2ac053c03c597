import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'

import { check } from './compatibility/check.mjs'
import { transpile } from './compatibility/compiler.mjs'
import { PACKAGE, recordings, releaseOf } from './compatibility/recordings.mjs'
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
}
/** These only affect what 0.1.3 added. */
const BREAKS_SINCE_0_1_3 = {
  'removed helper': [/\bloseLease\b/g, 'dropLease', /loseLease: was removed/],
  'removed decorator': [/\bOnItem\b/g, 'OnEach', /OnItem: was removed/],
  'renamed option': [/\bkeepRuns\b/g, 'maxRuns', /ScheduleOptions\.keepRuns: was removed/],
  'field that is only declared': [/\bnextRun: (?!Date)/g, 'next: ', /ScheduleReport\.nextRun: is /],
}
/** These only affect what 0.1.4 added. */
const BREAKS_SINCE_0_1_4 = {
  'renamed method': [/\bremoveSchedule\b/g, 'deleteSchedule', /Node\.removeSchedule: was removed/],
  'renamed option': [/\bfireSchedules\b/g, 'fire', /TestOptions\.fireSchedules: was removed/],
  'narrowed field': [/ \| number \| bigint;/g, ' | number;', /ScheduleRow\.name: .*bigint/],
}
/** These only affect what 0.1.5 added. */
const BREAKS_SINCE_0_1_5 = {
  'renamed method': [/\bwaitForRows\b/g, 'nextRows', /Lease\.waitForRows: was removed/],
  'renamed option': [/\bkeepRemoved\b/g, 'keepFor', /ScheduleSetOptions\.keepRemoved: was removed/],
}
/** These only affect what 0.1.6 added. */
const BREAKS_SINCE_0_1_6 = {
  'renamed method': [/\bconsume\(/g, 'read(', /Shard\.consume: was removed/],
  'renamed option': [/\bidleTimeout\?/g, 'idle?', /BatchOptions\.idleTimeout: was removed/],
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

test('the API is compatible with every release', SLOW, async t => {
  const problems = await check(t.directory(ROOT), recordings())
  assert.ok(problems.length === 0, `the package breaks a released API:\n${problems.join('\n')}`)
})

for (const recording of recordings().filter(it => fs.existsSync(join(it, 'call-forms.mts')))) {
  test(`the call forms of ${releaseOf(recording)} run as ESM and CommonJS`, async t => {
    const source = fs.readFileSync(join(recording, 'call-forms.mts'), 'utf8')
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
  // A new recording must be as strict as the old ones.
  const releases = t.directory()
  assert.equal(await t.spawn([RECORD, 'next', '--releases', releases]).exited, 0)
  const all = [...recordings(), join(releases, 'next/node')]

  // Checking the breaks one at a time would be slow.
  const breaks = [
    BREAKS,
    BREAKS_SINCE_0_1_3,
    BREAKS_SINCE_0_1_4,
    BREAKS_SINCE_0_1_5,
    BREAKS_SINCE_0_1_6,
  ]
  const broken = editedPackage(t, [...breaks.flatMap(Object.values), CHANGED_DEFAULT_TYPE])
  const report = (await check(broken, all)).join('\n')
  for (const release of all.map(releaseOf)) {
    const count = { '39d64bfd': 1, '0ddda720': 2, ce084ac7: 3, cd0929e0: 4 }[release]
    const tables = breaks.slice(0, count)
    for (const [name, [, , expected]] of tables.flatMap(Object.entries)) {
      const line = new RegExp(`^${release}: ${expected.source}`, 'm')
      assert.match(report, line, `${name} wasn't reported for ${release}:\n${report}`)
    }
  }
  assert.match(report, /call-forms\.mts:\d+: .*Exactly<string \| undefined, unknown>/)

  const problems = await check(editedPackage(t, COMPATIBLE_CHANGES), all)
  // A new type doesn't need a sample until it is released.
  const unexpected = problems.filter(it => !(it.startsWith('next: ') && it.endsWith(NO_SAMPLE)))
  assert.deepEqual(unexpected, [])
})

test('a recording is never overwritten', async t => {
  const releases = t.directory()
  const recording = join(releases, 'old/node')
  fs.mkdirSync(recording, { recursive: true })
  const child = t.spawn([RECORD, 'old', '--releases', releases])
  assert.equal(await child.exited, 1)
  assert.match(child.errors[0], /already exists/)
  assert.deepEqual(fs.readdirSync(recording), [])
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
