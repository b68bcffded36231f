/** Commands on holds for tests, with ids and counters as text. */
import type { Int64 } from "@quipu/core";
import type { Hold, Settle } from "../../src/holds/commands.ts";
import type { Operation } from "../../src/operations/operations.ts";
import { bytes } from "../bench.ts";

export function hold(id: string, lifetimeMs: number, amounts: Record<string, Int64>, more: Partial<Hold> = {}): Hold {
  const taken = Object.entries(amounts).map(([key, delta]) => ({ key: bytes(key), delta }));
  return {
    type: "hold",
    database: 0,
    key: bytes(id),
    lifetimeMs,
    owner: null,
    upTo: false,
    amounts: taken,
    spread: null,
    ...more,
  };
}

export const settle = (id: string, counters: readonly string[] = []): Settle => ({
  type: "settle",
  database: 0,
  key: bytes(id),
  amounts: null,
  counters: counters.map(bytes),
  places: [],
  parts: 0,
});

export const release = (id: string): Extract<Operation, { readonly type: "release" }> => ({
  type: "release",
  database: 0,
  key: bytes(id),
  parts: 0,
});
