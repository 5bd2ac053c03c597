import type { Bridge } from './bridge.js';
/** The member that leads an election, or owns a shard or item. */
export interface Owner {
    id: string;
    /** Its fencing token. */
    token: number;
    zone: string | null;
    metadata: Record<string, string>;
}
/** One attempt at a scheduled run, or the due times from `due` to `through` that had none. */
export interface RunRecord {
    due: Date;
    through: Date | null;
    attempt: number;
    manual: boolean;
    member: string | null;
    began: Date | null;
    ended: Date | null;
    /** A word such as `succeeded`, `failed` or `skipped`. */
    outcome: string;
    /** The error, or another reason for the outcome. */
    detail: string | null;
}
/** A schedule's status and history. */
export interface ScheduleReport {
    /** A word such as `healthy`, `failing` or `overdue`. */
    status: string;
    paused: boolean;
    leader: string | null;
    nextRun: Date | null;
    lastSuccess: Date | null;
    /** The recent runs, oldest first. */
    runs: RunRecord[];
}
type Fields = Record<string, unknown>;
/** Makes a request about the named election, keyspace or schedule. */
export declare function query(bridge: Bridge, kind: string, name: unknown, fields?: Fields): Promise<unknown>;
/** Converts the bridge's form of a report. */
export declare function decodeReport(native: unknown): ScheduleReport;
export {};
