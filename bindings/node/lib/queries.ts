import { text } from './arguments.js'
import type { Bridge } from './bridge.js'

/** The member that leads an election, or owns a shard or item. */
export interface Owner {
  id: string
  /** Its fencing token. */
  token: number
  zone: string | null
  metadata: Record<string, string>
}

/** One attempt at a scheduled run, or the due times from `due` to `through` that had none. */
export interface RunRecord {
  due: Date
  through: Date | null
  attempt: number
  manual: boolean
  member: string | null
  began: Date | null
  ended: Date | null
  /** A word such as `succeeded`, `failed` or `skipped`. */
  outcome: string
  /** The error, or another reason for the outcome. */
  detail: string | null
}

/** A schedule's status and history. */
export interface ScheduleReport {
  /** A word such as `healthy`, `failing` or `overdue`. */
  status: string
  paused: boolean
  leader: string | null
  nextRun: Date | null
  lastSuccess: Date | null
  /** The recent runs, oldest first. */
  runs: RunRecord[]
}

type Fields = Record<string, unknown>

/** Makes a request about the named election, keyspace or schedule. */
export async function query(
  bridge: Bridge,
  kind: string,
  name: unknown,
  fields?: Fields,
): Promise<unknown> {
  return bridge.run({ query: { [kind]: { name: text(name, 'name'), ...fields } } })
}

/** Converts the bridge's form of a report. */
export function decodeReport(native: unknown): ScheduleReport {
  const { next_run, last_success, runs, ...report } = native as Fields & { runs: Fields[] }
  return {
    ...report,
    nextRun: toDate(next_run),
    lastSuccess: toDate(last_success),
    runs: runs.map(run => {
      const times = ['due', 'through', 'began', 'ended'].map(name => [name, toDate(run[name])])
      return { ...run, ...Object.fromEntries(times) } as RunRecord
    }),
  } as ScheduleReport
}

function toDate(milliseconds: unknown): Date | null {
  return typeof milliseconds === 'number' ? new Date(milliseconds) : null
}
