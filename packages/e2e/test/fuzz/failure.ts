/** The checks of the generated test, and the error for one that fails. */

export type Check =
  /** Nothing throws. */
  | "throws"
  /** Every request gets its reply in time. */
  | "answered"
  /** One shard and several give the same replies and have the same keys. */
  | "shards"
  /** A request that was refused, has failed or only reads changes nothing. */
  | "unchanged"
  /** A user changes only keys with the user's prefixes. */
  | "rights"
  /** The state is the same after it was stored and loaded, and after a replay of the log. */
  | "stored"
  /** A repeated request with an idempotency key gets its first reply. */
  | "repeated"
  /** Redis gives the same replies and has the same keys. */
  | "redis";

export class Failure extends Error {
  readonly check: Check;
  /** Equal for failures that probably have the same cause. */
  readonly kind: string;

  constructor(check: Check, summary: string, details: readonly string[] = []) {
    super([summary, ...details].join("\n"));
    this.check = check;
    this.kind = `${check}: ${summary.replaceAll(/[0-9a-f]{8,}|-?\d+/g, "N")}`;
  }
}
