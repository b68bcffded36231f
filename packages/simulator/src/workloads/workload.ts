/** The interface of the workloads that one run mixes, and helpers that they share. */
import type { Random } from "@quipu/core";
import type { CounterMachine, Operation, OutcomeValue, ReadOperation, TransactionCommand } from "@quipu/state";
import { sha1 } from "@quipu/state/testing";
import type { Effects } from "../effects.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { bytesOf } from "../text.ts";
import type { Asker } from "./asker.ts";

export interface WorkloadOptions {
  readonly asker: Asker;
  readonly random: Random;
  readonly effects: Effects;
  readonly nowUs: () => number;
  /** True once clients start no new requests. */
  readonly isOver: () => boolean;
}

/** Reads one key from the state of the shard that has it. */
export type ReadState = (operation: ReadOperation & { readonly key: Uint8Array }) => OutcomeValue;

/** Asks a node that was started on a copy of the cluster. */
export type AskCopy = (operation: Operation) => Promise<OutcomeValue>;

/** One workload of a mixed run. It has its own keys, and checks the replies to its requests. */
export interface MixedWorkload {
  /** Prepares its keys. No step begins before that. */
  open?(): Promise<void>;
  /** One turn of one client. Several clients take turns at the same time. */
  step(): Promise<void>;
  /** Called when the process of a node has ended. */
  disconnected?(incarnation: ProcessIncarnation): void;
  /** Sends last requests, once the cluster has healed and all splits and moves are over. */
  finish?(): Promise<void>;
  /**
   * Checks the state of the cluster, once all outcomes are known and no transaction is in progress. `machines` has one
   * for each shard.
   */
  checkState?(read: ReadState, machines: readonly CounterMachine[]): void;
  /** Checks a restored backup or archive, or a promoted standby. It may be from any moment of the run. */
  checkCopy?(ask: AskCopy, copy: "restore" | "standby" | "export"): Promise<void>;
  /** Checks all replies together, at the end of the run. */
  checkHistory?(): void;
}

/** A key in database 0. */
export function named(key: string): { readonly database: 0; readonly key: Uint8Array } {
  return { database: 0, key: bytesOf(key) };
}

export function transaction(atomicity: "all" | "each", operations: readonly Operation[]): TransactionCommand {
  return { type: "transaction", watches: [], conditions: [], atomicity, operations };
}

/** Returns `SET key value GET`, whose reply is the previous value. */
export function replace(key: string, value: string | number): Operation {
  const how = { condition: "always", returnPrevious: true, expiry: { type: "clear" } } as const;
  return { type: "set", ...named(key), value: bytesOf(String(value)), ...how };
}

/** Returns the value of an integer reply, or 0 for any other, such as that for an absent key. */
export function numberOf(outcome: OutcomeValue | undefined): number {
  return outcome?.type === "integer" ? Number(outcome.value) : 0;
}

/** Returns the items of an array reply, or none for any other reply. */
export function itemsOf(outcome: OutcomeValue): readonly OutcomeValue[] {
  return outcome.type === "array" ? outcome.items : [];
}

/** `EVAL`, on keys of database 0. */
export function scriptCall(
  text: string,
  keys: readonly string[],
  args: readonly string[] = [],
): Extract<Operation, { readonly type: "runScript" }> & { readonly source: Uint8Array } {
  const source = bytesOf(text);
  return {
    type: "runScript",
    database: 0,
    keys: keys.map(bytesOf),
    args: args.map(bytesOf),
    hash: sha1(source),
    source,
  };
}
