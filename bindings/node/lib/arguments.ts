// Checks the types of arguments and converts them for the bridge, which checks their ranges.
// Messages never quote a value, because it could be a misplaced password.
import { InvalidError } from './errors.js'
import type * as Options from './options.js'

/** Converts an option. Returns `undefined` if the bridge doesn't need it. */
type Converter = (value: unknown, name: string) => unknown
type Schema<T> = Record<keyof T, Converter>

/** Throws `InvalidError` unless `isValid`. */
export function expect(isValid: boolean, name: string, expected: string): asserts isValid {
  if (!isValid) throw new InvalidError(`${name} must be ${expected}`)
}

/** Checks a string. */
export function text(value: unknown, name: string): string {
  expect(typeof value === 'string', name, 'a string')
  return value
}

/** Checks an integer. */
export function integer(value: unknown, name: string): unknown {
  expect(Number.isSafeInteger(value), name, 'an integer')
  return value
}

/** Converts milliseconds to seconds. `Infinity` becomes a finite number that JSON can carry. */
export function duration(value: unknown, name: string): number {
  expect(typeof value === 'number' && value >= 0, name, 'a non-negative number of milliseconds')
  return Math.min(value, Number.MAX_SAFE_INTEGER) / 1000
}

/** Checks a member's metadata. */
export function metadata(value: unknown, name: string): unknown {
  const isValid = isRecord(value) && Object.values(value).every(it => typeof it === 'string')
  expect(isValid, name, 'an object with string values')
  return value
}

/** Checks a function. The bridge only needs to know that there is one. */
export function callback(value: unknown, name: string): true {
  expect(typeof value === 'function', name, 'a function')
  return true
}

/** Checks a callback that runs under a lease. A generator's body would run after the release. */
export function checkWork(work: unknown): void {
  callback(work, 'work')
  const isGenerator = Object.prototype.toString.call(work).endsWith('GeneratorFunction]')
  expect(!isGenerator, 'work', 'a plain or async function, not a generator')
}

/** Splits a method's trailing `[options], [work]` arguments. */
export function optionsAndWork(rest: unknown[]): [options: unknown, work: unknown] {
  if (typeof rest[0] !== 'function') return [rest[0], rest[1]]
  expect(rest[1] === undefined, 'the callback', 'the last argument')
  return [undefined, rest[0]]
}

/** Converts an options object, and rejects unknown options. */
export function convert(schema: Record<string, Converter>, options: unknown = {}): object {
  expect(isRecord(options), 'options', 'an object')
  const converted: Record<string, unknown> = {}
  for (const [name, value] of Object.entries(options)) {
    const converter = Object.hasOwn(schema, name) ? schema[name] : undefined
    if (!converter) {
      const known = Object.keys(schema).join(', ')
      throw new InvalidError(`unknown option \`${name}\`; expected one of: ${known}`)
    }
    const key = name.replace(/[A-Z]/g, '_$&').toLowerCase()
    if (value !== undefined) converted[key] = converter(value, name)
  }
  return converted
}

function flag(value: unknown, name: string): boolean {
  expect(typeof value === 'boolean', name, 'a boolean')
  return value
}

function signal(value: unknown, name: string): undefined {
  expect(hasMethods(value, 'throwIfAborted', 'addEventListener'), name, 'an AbortSignal')
}

function logger(value: unknown, name: string): undefined {
  expect(hasMethods(value, 'error', 'warn'), name, 'an object with `error` and `warn` methods')
}

/** Checks a function that the bridge knows nothing about. */
function hook(value: unknown, name: string): undefined {
  callback(value, name)
}

function voters(value: unknown, name: string): unknown {
  if (value === 'live' || value === 'urgent') return value
  expect(Array.isArray(value), name, "an array of member names, 'live' or 'urgent'")
  return { fixed: value.map(it => text(it, 'each voter')) }
}

function start(value: unknown, name: string): unknown {
  if (value === 'oldest') return value
  expect(isRecord(value) && typeof value.after === 'string', name, "'oldest' or { after: cursor }")
  return { after: value.after }
}

/** Returns whether `value` has all of the named methods. */
export function hasMethods(value: unknown, ...names: PropertyKey[]): boolean {
  const object = Object(value) as Record<PropertyKey, unknown>
  return names.every(name => typeof object[name] === 'function')
}

/** Excludes maps, promises and signals, which would otherwise pass as empty objects. */
function isRecord(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === '[object Object]'
}

export const CONNECT: Schema<Options.ConnectOptions> = {
  group: text,
  member: text,
  metadata,
  zone: text,
  weight: integer,
  ttl: duration,
  drainTimeout: duration,
  waitForStore: duration,
  stallLimit: duration,
  keepHistory: flag,
  drainOnRequest: flag,
  credentials: callback,
  logger,
  onLog: hook,
  aroundRun: hook,
  debug: flag,
  background: flag,
  abandonAfter: duration,
  metrics: flag,
  signal,
}

export const TRY_LOCK: Schema<Options.TryLockOptions> = {
  ttl: duration,
  stallLimit: duration,
  surviveRestarts: flag,
  signal,
}
export const LOCK: Schema<Options.LockOptions> = { timeout: duration, ...TRY_LOCK }
export const SEMAPHORE: Schema<Options.SemaphoreOptions> = { ...LOCK, allowOtherLimits: flag }

export const LEADERSHIP: Schema<Options.LeadershipOptions> = {
  ttl: duration,
  priority: integer,
  surviveRestarts: flag,
  voters,
  replace: flag,
}
export const ELECTION: Schema<Options.ElectionOptions> = {
  ...LEADERSHIP,
  drainTimeout: duration,
  stallLimit: duration,
}

const RUNS = {
  timeZone: text,
  timeout: duration,
  skipAfter: duration,
  jitter: duration,
  retries: integer,
  retryDelay: duration,
  retryInterrupted: flag,
  retryUnknown: flag,
  description: text,
  keepRuns: integer,
  finishTimeout: duration,
  replace: flag,
}
export const SCHEDULE: Schema<Options.ScheduleOptions> = { name: text, spread: flag, ...RUNS }
export const SCHEDULES: Schema<Options.ScheduleSetOptions> = { refreshEvery: duration, ...RUNS }

export const HANDOFF: Schema<Options.HandoffOptions> = {
  gracePeriod: duration,
  drainTimeout: duration,
  stallLimit: duration,
  replace: flag,
}
export const SHARDS: Schema<Options.ShardOptions> = { count: integer, ...HANDOFF }
export const ITEMS: Schema<Options.ItemOptions> = { refreshEvery: duration, ...HANDOFF }

export const WATCH: Schema<Options.WatchOptions> = { signal }
export const WATCH_LEADER: Schema<Options.WatchLeaderOptions> = {
  signal,
  initial: flag,
  voters,
  ttl: duration,
}
export const STOP: Schema<Options.StopOptions> = { drain: flag }
export const PUBLISH: Schema<Options.PublishOptions> = { channel: flag }
export const SUBSCRIBE: Schema<Options.SubscribeOptions> = {
  start,
  othersOnly: flag,
  capacity: integer,
  channel: flag,
  signal,
}
