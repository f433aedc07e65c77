// The server's answers, as far as the checked scripts read them. No browser loads this file.

/**
 * @template T
 * @typedef {{ data?: T, error?: Error & { status?: number }, reload: () => void }} Poll
 */
/**
 * @template T
 * @typedef {[title: string, cell: (row: T) => unknown, kind?: string]} Column
 */
/**
 * @typedef {{ member?: string, mode?: string, is_super?: boolean }} Me
 * @typedef {{
 *   id: string, role: string, serves: boolean, is_down: boolean, is_voter: boolean, is_apache: boolean, address?: string, trouble?: string, must_stay?: string,
 *   is_critical: boolean, would_not_start: boolean, down_since?: { at: number, is_exact: boolean },
 *   version?: string, line?: string, console?: string, zxid?: string, behind?: number, sync_ms?: number, latency_ms?: number,
 *   connections?: number, uptime_ms?: number, executors: Executor[] }} Member
 * @typedef {{ name: string, cpu?: number, connections: number, busy_percent?: number, mailbox_wait_us?: number }} Executor
 * @typedef {{ began: number, cause: string, is_restore: boolean, former?: string, leader?: string, epoch?: number, took_ms?: number }} Election
 * @typedef {{ at: number, kind: string, title: string, detail: string, members: string[], epoch?: number, lasted_ms?: number,
 *   is_exact: boolean }} Entry
 * @typedef {{
 *   members: Member[], elections: Election[], timeline: { entries: Entry[], unheard: string[] }, clock_offset_ms?: number,
 *   is_standalone: boolean, is_ready: boolean, is_in_quorum: boolean,
 *   readiness: string, heard: number }} Ensemble
 * @typedef {{ level: string, title: string, detail: string, advice: string, topic: string }} Finding
 * @typedef {{ rest: string, me: Me, ensemble: Poll<Ensemble> }} PageProps
 *
 * @typedef {{ scheme: string, id: string, perms: number }} AclEntry
 * @typedef {{ address?: string, users: { scheme: string, name: string, is_proven: boolean }[] }} Writer
 * @typedef {{ zxid: string, time: number, op: string, path: string, session: string, bytes?: number, writer?: Writer }} Change
 * @typedef {{ from?: { zxid: string, time: number }, caveats: string[] }} Known
 * @typedef {{ changes: Change[], has_more: boolean, next?: string, known: Known }} Changes
 * @typedef {{ value: string | null, acl: AclEntry[] }} Content
 */

export {};
