/**
 * A JSON document about the cluster itself, such as its users or its settings, stored as one entry of the replicated state
 * in the system database. Changes use compare-and-set on its version. Like all other state, it is in snapshots and
 * checkpoints, and on every node.
 */
import { type ErrorCode, QuipuError } from "@quipu/core";
import { readNow, type RequestHandler, submit } from "@quipu/shard";
import { type CounterMachine, type Operation, type OutcomeValue, type Position, systemDatabase } from "@quipu/state";
import type { z } from "zod";

/** The number of attempts at a change while others change the document concurrently. */
const attemptsMax = 16;

export class SystemEntry<T> {
  readonly #name: string;
  readonly #key: Uint8Array;
  readonly #schema: z.ZodType<T>;
  /** The last document that was read. Controllers look for changes several times a second, and it may have a mebibyte. */
  #known: { readonly bytes: Uint8Array; readonly value: T | undefined } | undefined;

  constructor(name: string, schema: z.ZodType<T>) {
    this.#name = name;
    this.#key = new TextEncoder().encode(name);
    this.#schema = schema;
  }

  /**
   * Reads the document from this replica's state, which may be stale. Returns undefined if there is none yet, and the same
   * object as before if it has not changed.
   */
  knownTo(machine: CounterMachine): T | undefined {
    const outcome = machine.read({ type: "get", database: systemDatabase, key: this.#key });
    if (outcome.type !== "bytes") return undefined;
    if (this.#known === undefined || Buffer.compare(this.#known.bytes, outcome.value) !== 0)
      this.#known = { bytes: new Uint8Array(outcome.value), value: this.#decode(outcome) };
    return this.#known.value;
  }

  /**
   * Replaces the document with the result of `change`. `change` may be called several times; if it throws, nothing
   * changes. If there is no document yet, `change` gets `initial`.
   */
  async change(handler: RequestHandler, change: (value: T) => T, initial: T): Promise<T> {
    const at = { database: systemDatabase, key: this.#key };
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      const { outcome } = await readNow(handler, { type: "describe", ...at });
      const isPresent = outcome.type === "array";
      const present = isPresent ? this.#decode(outcome.items[0]) : initial;
      if (present === undefined) throw new QuipuError("STORE_CORRUPT", `the cluster's ${this.#name} cannot be decoded`);
      const next = change(present);
      const { outcome: answer } = await submit(handler, {
        type: "transaction",
        watches: isPresent ? [{ ...at, version: positionOf(outcome.items[1]) }] : [],
        conditions: isPresent ? [] : [{ type: "exists", expected: false, ...at }],
        atomicity: isPresent ? "each" : "all",
        operations: [this.replacement(next)],
      });
      const result = answer.type === "array" ? answer.items[0] : answer;
      if (result?.type === "error") this.#throwIfNoRoom(result.code);
      else if (answer.type === "array") return next;
    }
    throw new QuipuError("OVERLOADED", `other requests are changing the ${this.#name} at the same time; retry`);
  }

  #throwIfNoRoom(code: ErrorCode): void {
    const start = `the cluster cannot store its ${this.#name}, so nothing was changed`;
    if (code === "VALUE_TOO_LARGE")
      throw new QuipuError(code, `${start}: their total size is limited to 1 MiB; remove some`);
    if (code === "OVERLOADED")
      throw new QuipuError(code, `${start}: the first shard is full; delete keys, or split it`);
  }

  /** Returns the operation that stores this document, whatever is there. */
  replacement(value: T): Operation {
    const bytes = new TextEncoder().encode(JSON.stringify(value));
    const on = { database: systemDatabase, key: this.#key, value: bytes } as const;
    return { type: "set", ...on, condition: "always", returnPrevious: false, expiry: { type: "clear" } };
  }

  #decode(outcome: OutcomeValue | undefined): T | undefined {
    if (outcome?.type !== "bytes") return undefined;
    try {
      return this.#schema.parse(JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(outcome.value)));
    } catch {
      return undefined;
    }
  }
}

function positionOf(version: OutcomeValue | undefined): Position {
  const text = version?.type === "bytes" ? new TextDecoder().decode(version.value) : "";
  const [lsn, index] = text.split("-").map(Number);
  return { lsn: lsn as Position["lsn"], index: index as number };
}
