/** The interface of the workloads that one run mixes, and helpers that they share. */
import type { Random } from "@quipu/core";
import type { CounterMachine, Operation, OutcomeValue, ReadOperation, TransactionCommand } from "@quipu/state";
import { sha1 } from "@quipu/state/testing";
import type { Effects } from "../effects.ts";
import { bytesOf } from "../text.ts";
import type { Asker } from "./asker.ts";

export interface WorkloadOptions {
  readonly asker: Asker;
  readonly random: Random;
  readonly effects: Effects;
  readonly nowUs: () => number;
  /** Clients begin nothing new any more. */
  readonly isOver: () => boolean;
}

/** Reads one key from the state of the shard that has it. */
export type ReadState = (operation: ReadOperation & { readonly key: Uint8Array }) => OutcomeValue;

/** Each workload has keys of its own, and checks the replies to its requests. */
export interface MixedWorkload {
  /** Prepares its keys. No step begins before that. */
  open?(): Promise<void>;
  /** One turn of one client. Several clients take turns at the same time. */
  step(): Promise<void>;
  /** Last requests, when the cluster has healed and all splits and moves are over. */
  finish?(): Promise<void>;
  /** Checks the state of the cluster, when all outcomes are known and no transaction is in progress. `machines`: one of each shard. */
  checkState?(read: ReadState, machines: readonly CounterMachine[]): void;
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

/** `SET key value GET`: the reply is the value before. */
export function replace(key: string, value: string | number): Operation {
  const how = { condition: "always", returnPrevious: true, expiry: { type: "clear" } } as const;
  return { type: "set", ...named(key), value: bytesOf(String(value)), ...how };
}

/** 0 for anything but an integer, as for a key that does not exist. */
export function numberOf(outcome: OutcomeValue | undefined): number {
  return outcome?.type === "integer" ? Number(outcome.value) : 0;
}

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
