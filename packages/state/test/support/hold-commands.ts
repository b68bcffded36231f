/** Commands on holds for tests, with ids and counters as text. */
import type { Int64 } from "@quipu/core";
import type { RuleProperties } from "@quipu/tables/rules/rule";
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
  indexes: [],
  parts: 0,
});

export const release = (id: string): Extract<Operation, { readonly type: "release" }> => ({
  type: "release",
  database: 0,
  key: bytes(id),
  parts: 0,
});

export const settleWith = (id: string, amounts: Record<string, Int64>): Settle => ({
  ...settle(id),
  amounts: hold(id, 1, amounts).amounts,
});

export const partOf = (id: string, totals: Record<string, Int64>): Settle => ({
  ...settleWith(id, totals),
  step: "part",
});

export const growth = (id: string, totals: Record<string, Int64>): Settle => ({
  ...settleWith(id, totals),
  step: "grow",
});

export function grant(
  key: string,
  id: string,
  amount: number,
  expiresAtMs: number | null,
  startsAtMs?: number,
): Operation {
  return { type: "grant", database: 0, key: bytes(key), id: bytes(id), amount, expiresAtMs, startsAtMs };
}

export function revoke(key: string, id: string, isChargeback: boolean = false): Operation {
  return { type: "revoke", database: 0, key: bytes(key), id: bytes(id), isChargeback };
}

/** Replaces all rules by one with windows of `count` ms. */
export function windowRule(
  prefix: string,
  count: number,
  more: RuleProperties,
  version: number = 1,
): Extract<Operation, { readonly type: "adoptRules" }> {
  const offsets = [{ fromMs: 0, offsetMs: 0 }];
  const window = { unit: "ms", count, anchorMs: 0, zone: "UTC", offsets, knownUntilMs: 2 ** 42 } as const;
  const rules = [{ database: 0, prefix: bytes(prefix), window, ...more }];
  return { type: "adoptRules", database: null, list: { version, rules } };
}
