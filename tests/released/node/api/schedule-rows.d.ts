/** One schedule of a set. Other properties are ignored. */
export interface ScheduleRow {
    /** Identifies the row, for example by a tenant's ID. Its runs have this `name`, as a string. */
    name: string | number | bigint;
    /** A cron expression, as for `Node.schedule`. */
    cron: string;
    /** An IANA time zone. Defaults to the set's `timeZone`. */
    timeZone?: string | null;
}
/** Returns all of a set's rows. */
export type ScheduleSource = () => Iterable<ScheduleRow> | PromiseLike<Iterable<ScheduleRow>>;
/**
 * Checks a cron expression and a time zone, for example before you save a row. This needs no node
 * or store. As in a row, an empty time zone counts as unset.
 *
 * @throws {InvalidError} If either is invalid. The message says what is wrong.
 */
export declare function validateSchedule(cron: string, timeZone?: string | null): void;
