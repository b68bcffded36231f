/** The error that ends a run when a check fails. It has the name of the check and what was seen. */

/** The names of all checks of the simulator, as tables and failpoints use them. */
export type CheckName =
  | "acknowledged-lost"
  | "applied-too-often"
  | "reply-differs"
  | "reply-order"
  | "read-stale"
  | "read-differs"
  | "record-changed"
  | "state-hash"
  | "model-differs"
  | "bounds"
  | "log-time"
  | "expiry"
  | "retry-differs"
  | "start-refused"
  | "corruption-accepted"
  | "fatal-without-fault"
  | "not-live"
  | "threw"
  // The guarantees of consensus in a cluster, checked from outside.
  | "election-safety"
  | "log-matching"
  | "leader-completeness"
  | "committed-changed"
  | "committed-without-quorum"
  | "committed-old-term"
  | "promise-not-durable"
  | "durable-lost"
  | "slot-owner"
  /** The target of a merge has other keys than its source had. */
  | "merge"
  | "disk-rollback"
  | "went-back"
  | "log-order"
  | "state-diverged"
  | "progress"
  | "configuration"
  | "seal"
  | "chain"
  | "trimmed-too-far"
  | "queue-too-long"
  | "not-converged"
  | "bootstrap"
  | "placement"
  | "archive"
  | "recovery"
  | "linearizability"
  | "lock"
  | "collection"
  | "script-forgotten"
  | "events"
  /** A subscriber gets a message twice, out of order or without its commit, or misses one. */
  | "messages"
  | "scan"
  | "history"
  /** An ONLYUP counter of a restored cluster has not jumped. */
  | "number-repeated"
  /** A final window has changed, or the parts of a grant do not add up. */
  | "books"
  /** Admissions have together taken more than a limit of their plan, or a shared one, allows. */
  | "plan-limit"
  /** A shared limit has counted something else than its customers. */
  | "shared-limit"
  /** A sick node holds up the others, although they can do without it. */
  | "sick-minority"
  | "false-status"
  // Cross-shard transactions.
  | "transaction-torn"
  | "serializability";

export class SimulationFailure extends Error {
  override readonly name = "SimulationFailure";
  readonly check: CheckName;
  constructor(check: CheckName, message: string, cause?: unknown) {
    super(`${check}: ${message}`, cause === undefined ? undefined : { cause });
    this.check = check;
  }
}

/** Throws a {@link SimulationFailure} for the check `name` unless `holds`. `message` is called only then. */
export function check(holds: boolean, name: CheckName, message: () => string): asserts holds {
  if (!holds) throw new SimulationFailure(name, message());
}
