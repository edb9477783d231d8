/** @file The parts of the HTTP API's responses that the dashboard reads. `crates/api-json` defines them. */

/**
 * @template T
 * @typedef {{items: T[], total: number}} List
 */

/**
 * @typedef {{code: string, message: string, detail?: string, hint?: string}} ErrorInfo
 * @typedef {{user: string, login: string, roles: string[]}} Identity
 * @typedef {{task_managers: number, slots: number, slots_free: number, jobs: Record<string, number>,
 *   jobs_unhealthy: number}} Overview
 * @typedef {{id: string, data_address: string, pid: number, slots: number, slots_free: number,
 *   last_heartbeat_ms_ago: number, other_release: string?}} TaskManager
 * @typedef {{cluster_id: string, version: string, store: string, security_warning: string?,
 *   task_managers: TaskManager[]}} Cluster
 * @typedef {{id: number, address: string, votes: boolean, leads: boolean, active: boolean}} Member
 */

/**
 * @typedef {{rows_in_per_second: number, rows_out_per_second: number, busy: number, backpressured: number,
 *   lag: number?, watermark_delay_ms: number?, skew: number?, state_bytes: number}} Load
 * @typedef {Load & {watermark_ms: number?, disk_bytes: number}} Measurements
 * @typedef {Load & {at_ms: number}} Sample
 * @typedef {{rows_in: number, rows_out: number, late_rows: number, skipped_rows: number, nulled_rows: number,
 *   dead_letters: number, expired_rows: number}} Totals
 * @typedef {{kind: string, severity: string, message: string, advice: string, operator: number?}} Finding
 * @typedef {{id: number, chain: number, name: string, parallelism: number, measurements: Measurements?,
 *   totals: Totals?, history: Sample[]}} Operator
 * @typedef {{from: number, to: number, exchange: string, late: boolean, dead_letters: boolean}} Edge
 * @typedef {{measurements: Measurements?, totals: Totals?, findings: Finding[], operators: Operator[], edges: Edge[],
 *   history: Sample[]}} Diagnosis
 * @typedef {{id: string, name: string, state: string, parallelism: number, submitted_at_ms: number,
 *   ended_at_ms: number, owner: string, namespace: string, restored_from: string, waiting_for: string[],
 *   failure: ErrorInfo?, activity: {measurements: Measurements?, finding: Finding?}?,
 *   checkpoint_health: {cause: ErrorInfo?, last_completed: string?, last_completed_age_ms: number?}?}} Job
 * @typedef {{split: string, lag: number?, watermark_ms: number?, silent_ms: number?}} Split
 * @typedef {{index: number, task_manager: string, state: string, measurements: Measurements?, splits: Split[]}} Subtask
 * @typedef {{id: number, name: string, subtasks: Subtask[]}} Chain
 * @typedef {{at_ms: number, attempt: number, chain_name: string, subtask: number?, task_manager: string,
 *   error: ErrorInfo?, restart_after_ms: number?}} Failure
 * @typedef {{job: Job, chains: Chain[], snapshots: Snapshot[], plan: string, failures: Failure[],
 *   failures_total: number, diagnosis: Diagnosis?,
 *   fallback: {to: string, passed_over: {snapshot: string, reason: string}[]}?, remedy: string?,
 *   output_error: ErrorInfo?, recommendation: {parallelism: number, message: string, automatic: boolean}?}} JobDetail
 * @typedef {{number: number, cause: string, since_ms: number, sql: string, options: Record<string, string>}} JobVersion
 * @typedef {{node: string, at_us: number, level: string, message: string, fields: Record<string, string>}} LogEvent
 * @typedef {{events: LogEvent[], nodes: {name: string, failure: ErrorInfo?}[], redacted: boolean}} JobLog
 * @typedef {{number: number, state: string, steps: {operator: string, action: string, detail: string}[],
 *   records_read: number, records_total: number, failure: ErrorInfo?, warnings: string[]}} JobUpdate
 */

/**
 * @typedef {{chain: number, subtask: number, start_delay_us: number, alignment_us: number, sync_us: number,
 *   async_us: number, bytes: number}} Timings
 * @typedef {{id: string, kind: string, name: string, note: string, labels: Record<string, string>, pinned: boolean,
 *   job: string, job_name: string, owner: string, namespace: string, state: string, trigger: string,
 *   triggered_at_ms: number, ended_at_ms: number, directory: string, bytes: number, exclusive_bytes: number,
 *   rows: number, parallelism: number, query: string?, restored_from: string, failure: ErrorInfo?,
 *   verified: {at_ms: number, damage: ErrorInfo?}?, unrestorable: string, holders: string[],
 *   claim: {job: string, job_name: string}?, origin: {cluster: string, snapshot: string}?,
 *   timings: Timings[]}} Snapshot
 * @typedef {{summary: string, hints: string[], steps: {name: string, took_us: number}[],
 *   timeline: LogEvent[],
 *   nodes: {name: string, failure: ErrorInfo?}[]}} Explanation
 * @typedef {{whole: boolean, files: number, files_whole: number, bytes_read: number,
 *   damage: {file: string, error: ErrorInfo}[]}} Verification
 * @typedef {{operators: {operator: string, name: string?}[],
 *   tables: {operator: string, table: string, added: number, removed: number, changed: number, unchanged: number,
 *     note: string?}[],
 *   sources: {operator: string, split: string, from: {offset: number}?, to: {offset: number}?}[]}} Diff
 * @typedef {{parallelism: {from: number, to: number}, slots: {needed: number, free: number}, refusals: ErrorInfo[],
 *   operators: {name: string, start: string, tables: {rows: number}[]}[],
 *   dropped: {uid: string, name: string?, rows: number}[], warnings?: string[],
 *   sources: {table: string, splits: {split: string, offset: number, fate: string}[]}[]}} RestorePlan
 * @typedef {{table: string, rows: number?, columns: [string, string][]}} StateTable
 * @typedef {{level: string, dimensions: Record<string, {used: number?, limit: number?}>,
 *   consumers: {snapshot: string, bytes: number}[]}} Quota
 */

/**
 * @typedef {{partition: number, head: number, end: number, stable_end: number, bytes: number,
 *   fault: string?}} Partition
 * @typedef {{name: string, partitions?: Partition[], fault?: ErrorInfo}} Stream
 * @typedef {{partition: number, offset: number, key: string?, value: string}} StreamRecord
 * @typedef {{holder: string, held_records: number, held_bytes: number}} Pin
 * @typedef {{name: string, stream: string, mode: {job?: string}, lag: number?,
 *   partition_lag: Record<string, number>}} Group
 */

/**
 * @typedef {{name: string, namespace: string, state: string, job: string, group: string?, freshness_ms: number?,
 *   refreshed_at_ms: number?, may_read: boolean, condition: {kind: string, message: string}?}} MaterializedTable
 * @typedef {{name: string, columns: {name: string, descending: boolean, nulls_first: boolean}[]}} TableIndex
 * @typedef {{kind: string, name: string, job: string?}} LineageObject
 * @typedef {{table: MaterializedTable, owner: string, is_writable: boolean, columns: {name: string, type: string}[],
 *   key: string[], indexes: TableIndex[], inputs: LineageObject[],
 *   dependants: LineageObject[]}} MaterializedTableDetail
 */

/**
 * @typedef {{name: string, type: string}} ResultColumn
 * @typedef {{id: string, name: string, is_query: boolean, has_changes: boolean, hidden_columns: number,
 *   order: {column: number, descending: boolean, nulls_first: boolean}[], volatile_columns: number[],
 *   is_endless: boolean, warnings: string[]}} StatementJob
 * @typedef {{session: {database: string}?, text: string, objects: Record<string, string>[], warnings: string[],
 *   truncated: boolean}} Completion
 * @typedef {({type: "job"} & StatementJob) | ({type: "done"} & Completion) | {type: "heartbeat"}
 *   | {type: "schema", columns: ResultColumn[]} | {type: "rows", rows: unknown[][], changes: string[]?}
 *   | {type: "records", records: StreamRecord[]} | {type: "error", error: ErrorInfo}} ResultEvent
 */

export {};
