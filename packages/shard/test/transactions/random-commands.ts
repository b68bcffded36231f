/**
 * Random commands of clients, from a seed. They use few keys, so that they conflict, and these keys are on several
 * shards.
 */
import { createHash } from "node:crypto";
import type { Random } from "@quipu/core";
import { type Condition, fieldName, type Operation, type TransactionCommand } from "@quipu/state";

const encoder = new TextEncoder();

export function bytes(text: string): Uint8Array {
  return encoder.encode(text);
}

/** Their slots are far apart: at least one key in each third of the slots. */
export const keyNames = ["a", "b", "c", "d", "e", "f", "{a}2", "{b}2"] as const;

function keyFrom(random: Random): Uint8Array {
  return bytes(keyNames[random.below(keyNames.length)] as string);
}

function keysFrom(random: Random): readonly Uint8Array[] {
  return Array.from({ length: 1 + random.below(4) }, () => keyFrom(random));
}

function valueFrom(random: Random): Uint8Array {
  return bytes(random.chance(1, 5) ? "text" : String(random.below(100) - 20));
}

const database = 0;

/** A command on several keys that can stand alone. */
export function compoundFrom(random: Random): Operation {
  const keys = keysFrom(random);
  switch (random.below(7)) {
    case 0:
      return { type: "delete", database, keys };
    case 1:
      return { type: "exists", database, keys };
    case 2:
    case 3:
      return { type: "getMany", database, keys };
    case 4: {
      const [key, target] = [keyFrom(random), keyFrom(random)];
      return { type: "rename", database, key, target, ifAbsent: random.chance(1, 2) };
    }
    default: {
      // If a key appears twice, its bounds are checked as they were before the command; this differs over several
      // shards.
      const pairs = [...new Set(keys.map((key) => new TextDecoder().decode(key)))].map((key) => ({
        key: bytes(key),
        value: valueFrom(random),
      }));
      return { type: "setMany", database, pairs, ifNoneExists: random.chance(1, 2) };
    }
  }
}

/** Later, some values are refused because of these bounds. */
export function boundFrom(random: Random): Operation {
  const maximum = 20 + random.below(60);
  return { type: "setKeyRule", database, key: keyFrom(random), change: { maximum } };
}

/** They run on KEYS[1]. The second fails half way, and the last has no keys. */
const scripts = [
  "return redis.call('HINCRBY', KEYS[1], 'f', 3)",
  "redis.call('DEL', KEYS[1]) redis.call('HSET', KEYS[1], 'g', 1) error('no')",
  "redis.call('DEL', KEYS[1]) return redis.call('HSET', KEYS[1], 'g', 2)",
  "return 3",
].map((text) => ({
  source: bytes(text),
  hash: new Uint8Array(createHash("sha1").update(text).digest()),
  hasKey: text.includes("KEYS"),
}));

function onHashFrom(random: Random): Operation {
  const key = keyFrom(random);
  const field = fieldName(database, key, bytes(random.chance(1, 2) ? "f" : "g"));
  switch (random.below(6)) {
    case 0:
      return { type: "add", ...field, delta: 2 };
    case 1:
      return { type: "setFields", database: field.database, pairs: [{ key: field.key, value: valueFrom(random) }] };
    case 2:
      return { type: "delete", database: field.database, keys: [field.key] };
    case 3:
      return { type: "fields", database, key, what: "all" };
    default: {
      const { hasKey, ...script } = scripts[random.below(scripts.length)] as (typeof scripts)[number];
      return { type: "runScript", database, ...script, keys: hasKey ? [key] : [], args: [] };
    }
  }
}

/** A command on the hold `id`. An id cannot be used again, so it has to change from time to time. */
export function onHoldFrom(random: Random, id: string): Operation {
  const name = { database, key: bytes(id) };
  const amounts = [{ key: keyFrom(random), delta: 1 + random.below(30) }];
  const settle = { type: "settle", ...name, counters: [], indexes: [], parts: 0 } as const;
  switch (random.below(6)) {
    case 0:
      return { ...settle, amounts: null };
    case 1:
      return { ...settle, amounts: amounts.map(({ key, delta }) => ({ key, delta: random.chance(1, 3) ? 0 : delta })) };
    case 2:
      return { type: "release", ...name, parts: 0 };
    default:
      return { type: "hold", ...name, amounts, lifetimeMs: 3_600_000, owner: null, upTo: false, spread: null };
  }
}

/** An all-or-nothing transaction of additions and commands on a few holds, which usually name the same counters. */
export function jobsFrom(random: Random, holdId: string): TransactionCommand {
  const draw = (): Operation => {
    const job = random.below(4);
    const name = { database, key: bytes(`${holdId}-${job}`) };
    const amounts = keyNames.slice(job, job + 3).map((key) => ({ key: bytes(key), delta: 1 + random.below(9) }));
    const choice = random.below(8);
    if (choice === 0) return { type: "add", database, key: keyFrom(random), delta: random.below(9) - 4 };
    if (choice === 1) return { type: "release", ...name, parts: 0 };
    const step = ([undefined, "part", "grow"] as const)[random.below(3)];
    if (choice < 5) return { type: "settle", step, ...name, amounts, counters: [], indexes: [], parts: 0 };
    return { type: "hold", ...name, amounts, lifetimeMs: 3_600_000, owner: null, upTo: choice === 5, spread: null };
  };
  const operations = Array.from({ length: 1 + random.below(3) }, draw);
  return { type: "transaction", watches: [], conditions: [], atomicity: "all", operations };
}

/** A transaction in which hashes, scripts and holds meet the other commands. */
export function mixedFrom(random: Random, holdId: string): TransactionCommand {
  const draw = (): Operation => {
    const kind = random.below(5);
    return kind < 2 ? operationFrom(random) : kind < 4 ? onHashFrom(random) : onHoldFrom(random, holdId);
  };
  return { ...transactionFrom(random), operations: Array.from({ length: 1 + random.below(5) }, draw) };
}

export function operationFrom(random: Random): Operation {
  const key = keyFrom(random);
  switch (random.below(14)) {
    case 0:
    case 1:
    case 2:
    case 3:
      return { type: "add", database, key, delta: random.below(40) - 15 };
    case 4:
      return { type: "get", database, key };
    case 5:
      return {
        type: "set",
        database,
        key,
        value: valueFrom(random),
        condition: (["always", "ifAbsent", "ifPresent"] as const)[random.below(3)] as "always",
        returnPrevious: random.chance(1, 3),
        expiry: random.chance(1, 6) ? { type: "in", ms: 1_000 + random.below(5_000) } : { type: "clear" },
      };
    case 6:
      return { type: "getAndDelete", database, key };
    case 7:
      return { type: "addDecimal", database, key, increment: bytes("0.5") };
    case 8:
      return { type: "timeToLive", database, key, unit: "s", absolute: false };
    case 9:
      return { type: "persist", database, key };
    case 10:
      return {
        type: "compareAndSet",
        database,
        key,
        expected: { type: "value", value: random.below(20) },
        value: random.below(100),
      };
    case 11:
      return { type: "typeOf", database, key };
    default:
      return compoundFrom(random);
  }
}

/** Nobody has a lock, so the two kinds fail with different errors. */
function conditionFrom(random: Random): Condition {
  const type = random.chance(1, 4) ? "locked" : "atLeast";
  return { type, database, key: keyFrom(random), value: random.below(20) - 10 };
}

export function transactionFrom(random: Random): TransactionCommand {
  const operations = Array.from({ length: 1 + random.below(5) }, () => operationFrom(random));
  const isAll = random.chance(1, 3);
  return {
    type: "transaction",
    watches: [],
    conditions:
      isAll && random.chance(1, 2) ? Array.from({ length: 1 + random.below(3) }, () => conditionFrom(random)) : [],
    atomicity: isAll ? "all" : "each",
    operations,
  };
}
