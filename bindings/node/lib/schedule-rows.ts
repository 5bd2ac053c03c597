import { addon } from './addon.js'
import { expect, hasMethods, text } from './arguments.js'
import { fromAddon } from './errors.js'

/** One schedule of a set. Other properties are ignored. */
export interface ScheduleRow {
  /** Identifies the row, for example by a tenant's ID. Its runs have this `name`, as a string. */
  name: string | number | bigint
  /** A cron expression, as for `Node.schedule`. */
  cron: string
  /** An IANA time zone. Defaults to the set's `timeZone`. */
  timeZone?: string | null
}

/** Returns all of a set's rows. */
export type ScheduleSource = () => Iterable<ScheduleRow> | PromiseLike<Iterable<ScheduleRow>>

/**
 * Checks a cron expression and a time zone, for example before you save a row. This needs no node
 * or store. As in a row, an empty time zone counts as unset.
 *
 * @throws {InvalidError} If either is invalid. The message says what is wrong.
 */
export function validateSchedule(cron: string, timeZone?: string | null): void {
  const given = text(timeZone ?? '', 'timeZone')
  const schedule = { name: '', cron: text(cron, 'cron'), time_zone: given === '' ? null : given }
  try {
    addon.Bridge.check(JSON.stringify({ serve: { schedule } }))
  } catch (error) {
    throw fromAddon(error)
  }
}

/** @internal Checks the rows. A mistake must not become an empty list, which removes them all. */
export function encodeRows(rows: unknown): object[] {
  const isList = typeof rows === 'object' && hasMethods(rows, Symbol.iterator)
  expect(isList, 'the rows', 'an array of `{ name, cron }` objects')
  return Array.from(rows as Iterable<unknown>, given => {
    const row = Object(given) as Record<string, unknown>
    // Ignoring a column with one of SQL's spellings would run the job at the wrong hour.
    const zone = row.timeZone ?? row.time_zone ?? row.timezone ?? ''
    const isId = typeof row.name === 'bigint' || Number.isSafeInteger(row.name)
    const name = isId ? String(row.name) : row.name
    return {
      // The bridge reports an empty name or expression without holding up the other rows.
      name: name === null ? '' : text(name, "each row's `name`"),
      cron: row.cron === null ? '' : text(row.cron, "each row's `cron`"),
      time_zone: zone === '' ? null : text(zone, "each row's `timeZone`"),
    }
  })
}
