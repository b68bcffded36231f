/**
 * Handles the header `Quipu-Fence: 12 job:7`, with which a request changes something only if fencing token 12 holds the
 * lock job:7. It corresponds to `Q.FENCE` in the Redis protocol.
 */
import { type Int64, QuipuError } from "@quipu/core";
import type { Condition, Operation, OutcomeValue, TransactionCommand } from "@quipu/state";
import { encodeText, parseInteger } from "./encoding.ts";

export interface FenceHeaders {
  readonly "quipu-fence"?: string | undefined;
}

/** Converts the header to a list of at most one condition. `database` is that of the lock. */
export function fencesOf({ "quipu-fence": header }: FenceHeaders, database: number): readonly Condition[] {
  if (header === undefined) return [];
  const { key, token } = fenceOf(header);
  return [{ type: "locked", database, key, value: token }];
}

/** Parses the lock and the token in the header. */
export function fenceOf(header: string): { readonly key: Uint8Array; readonly token: Int64 } {
  const [, token, name] = /^(\d+) +(\S+)$/.exec(header.trim()) ?? [];
  if (token === undefined || name === undefined) {
    const form = "a fencing token, a space, and the percent-encoded name of its lock, such as 12 job:7";
    throw new QuipuError("INVALID_ARGUMENT", `Quipu-Fence: expected ${form}`);
  }
  return { key: encodeText(decoded(name)), token: parseInteger(token, "Quipu-Fence") };
}

function decoded(name: string): string {
  try {
    return decodeURIComponent(name);
  } catch {
    throw new QuipuError("INVALID_ARGUMENT", `Quipu-Fence: ${name} is not percent-encoded UTF-8`);
  }
}

/** Wraps an operation in a transaction if there are fences. Its outcome is then an array; see {@link onlyOutcome}. */
export function withFences(operation: Operation, fences: readonly Condition[]): Operation | TransactionCommand {
  if (fences.length === 0) return operation;
  return { type: "transaction", watches: [], conditions: fences, atomicity: "all", operations: [operation] };
}

/** Extracts the operation's outcome from that of a command made by {@link withFences}. */
export function onlyOutcome(outcome: OutcomeValue, fences: readonly Condition[]): OutcomeValue {
  return fences.length > 0 && outcome.type === "array" ? (outcome.items[0] as OutcomeValue) : outcome;
}
