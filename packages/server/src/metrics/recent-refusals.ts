/** Remembers the latest refusals of each customer on this node, so that support can tell a customer what happened. */
import { stringOfBytes } from "@quipu/core";
import type { Attribute } from "@quipu/state";

/** Each customer has its own room, so that one who floods the node pushes out nobody else's refusals. */
export const refusalsPerCustomerMax = 10;
/** The customers who are remembered at least, and half of the most. All of them take about 4 MB, and at most 70. */
export const refusedCustomersMin = 2_000;
/** Attributes that don't fit are left out. */
const attributeBytesMax = 400;

interface Refused {
  readonly type: "admit" | "report";
  readonly database: number;
  readonly key: Uint8Array;
  readonly attributes: readonly Attribute[];
}

/** Refusals that differ only in their time. */
interface Entry {
  readonly command: Refused["type"];
  readonly plan: string;
  readonly verdict: string;
  /** The names of the limits that refused, with spaces between them. */
  readonly limits: string;
  /** `name{value}` for each, with a character for each byte. No value has a brace. */
  readonly attributes: string;
  readonly firstAtMs: number;
  lastAtMs: number;
  count: number;
}

export interface RecentRefusal extends Readonly<Omit<Entry, "limits" | "attributes">> {
  readonly limits: readonly string[];
  readonly attributes: readonly (readonly [name: string, value: string])[];
}

const nameOf = (database: number, key: Uint8Array): string => String.fromCharCode(database) + stringOfBytes(key);

export class RecentRefusals {
  /** Two generations, so that forgetting the customers who were refused longest ago needs no order. */
  #young = new Map<string, Entry[]>();
  #old = new Map<string, Entry[]>();

  add(
    { type: command, database, key, attributes: given }: Refused,
    plan: string,
    verdict: string,
    limits: string,
  ): void {
    const entries = this.#entriesOf(nameOf(database, key));
    let attributes = "";
    for (const { name, value } of given) {
      if (attributes.length + name.length + value.length > attributeBytesMax) continue;
      attributes += `${stringOfBytes(name)}{${stringOfBytes(value)}}`;
    }
    const nowMs = Date.now();
    const at = entries.findLastIndex(
      (each) =>
        each.attributes === attributes &&
        each.limits === limits &&
        each.verdict === verdict &&
        each.plan === plan &&
        each.command === command,
    );
    const entry = entries[at] ?? {
      command,
      plan,
      verdict,
      limits,
      attributes,
      firstAtMs: nowMs,
      lastAtMs: nowMs,
      count: 0,
    };
    entry.lastAtMs = nowMs;
    entry.count++;
    if (at >= 0 && at === entries.length - 1) return;
    if (at >= 0) entries.splice(at, 1);
    if (entries.push(entry) > refusalsPerCustomerMax) entries.shift();
  }

  /** Returns the refusals of the customer with this name, latest first. */
  of(database: number, key: Uint8Array): readonly RecentRefusal[] {
    const name = nameOf(database, key);
    return (this.#young.get(name) ?? this.#old.get(name) ?? []).toReversed().map((entry) => ({
      ...entry,
      limits: entry.limits.split(" ").filter((limit) => limit !== ""),
      attributes: Array.from(
        Buffer.from(entry.attributes, "latin1")
          .toString()
          .matchAll(/(.*?)\{([^{}]*)\}/gsy),
        ([, attribute = "", value = ""]) => [attribute, value] as const,
      ),
    }));
  }

  #entriesOf(name: string): Entry[] {
    let entries = this.#young.get(name);
    if (entries !== undefined) return entries;
    entries = this.#old.get(name) ?? [];
    if (this.#young.size === refusedCustomersMin) {
      this.#old = this.#young;
      this.#young = new Map();
    }
    this.#young.set(name, entries);
    return entries;
  }
}
