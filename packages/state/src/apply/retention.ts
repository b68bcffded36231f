/** Decides how long the reply under an idempotency key is remembered: as long as any key of its request asks for. */
import { firstFieldDatabase } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { RequestKeys, TransactionOnce } from "@quipu/tables/common/transaction-id";
import { prefixBytesMax } from "@quipu/tables/rules/rule";
import type { State } from "@quipu/tables/state";
import { copied } from "@quipu/tables/transactions/branch";
import { stepsOfHold } from "../holds/known-hold.ts";
import { eachKey, type Operation } from "../operations/operations.ts";

export interface Retention {
  readonly retentionMs: number;
  readonly refusalMs: number;
  /** The age from which a request is refused. Holds do not raise it, because a retry may find other holds. */
  readonly ageMsMax: number;
}

/** Returns the longest times of the keys. A key without a rule asks for `defaultMs`. */
export function retentionOf(
  { counters, limits }: State,
  { named, held, isPartial }: RequestKeys,
  defaultMs: number,
): Retention {
  let [retentionMs, refusalMs] = named.length === 0 ? [defaultMs, limits.idempotencyRefusalRetentionMs] : [0, 0];
  const take = ({ database, key }: KeyName): void => {
    const rule = counters.rules.inherited(database, key);
    retentionMs = Math.max(retentionMs, rule.retentionMs ?? defaultMs);
    refusalMs = Math.max(refusalMs, rule.refusalRetentionMs ?? limits.idempotencyRefusalRetentionMs);
  };
  named.forEach(take);
  const ageMsMax = retentionMs;
  held.forEach(take);
  if (isPartial) {
    for (const { database, prefix } of counters.rules.list.rules) take({ database, key: prefix });
    retentionMs = Math.max(retentionMs, defaultMs);
  }
  return { retentionMs, refusalMs, ageMsMax };
}

/** Returns the keys that the operations name. A field has the rule of its hash, so it is left out. */
export function namedKeys(operations: readonly Operation[]): readonly KeyName[] {
  const names: KeyName[] = [];
  for (const operation of operations) {
    eachKey(operation, (database, key) => {
      if (database < firstFieldDatabase) names.push({ database, key });
    });
  }
  return names;
}

/** Returns the counters of the holds that the operations settle in full, as far as the steps of the request reach. */
export function heldKeys(state: State, operations: readonly Operation[]): readonly KeyName[] {
  const { holds, budget } = state;
  let stepsLeft = budget.left;
  return operations.flatMap((operation) => {
    if (operation.type !== "settle" || operation.amounts !== null) return [];
    const { database } = operation;
    const hold = holds.lookUp(database, operation.key);
    if (hold === undefined || hold.contentBytes === 0 || stepsOfHold(state, hold) > stepsLeft) return [];
    stepsLeft -= stepsOfHold(state, hold);
    budget.worked(stepsOfHold(state, hold));
    return hold.content().amounts.map(({ key }) => ({ database, key }));
  });
}

/** The room for keys in a step, beside its work: about 2,000 usual keys. */
const keyBytesMax = 64 * 1024;

/** Copies the keys for a step of a transaction over shards, as far as a prefix can match them and there is room. */
export function keysForStep({ named, held, isPartial }: RequestKeys): RequestKeys {
  let bytesLeft = keyBytesMax;
  const copy = ({ database, key }: KeyName): readonly KeyName[] => {
    // The database and the length take up to three bytes.
    bytesLeft -= Math.min(key.length, prefixBytesMax) + 3;
    return bytesLeft < 0 ? [] : [{ database, key: key.slice(0, prefixBytesMax) }];
  };
  return { named: named.flatMap(copy), held: held.flatMap(copy), isPartial: isPartial || bytesLeft < 0 };
}

/** Returns what the primary shard keeps until it stores the reply: a copy with the times in place of the keys. */
export function keptOnce(state: State, once: TransactionOnce | null): TransactionOnce | null {
  if (once?.keys === undefined) return copied(once);
  const { retentionMs, refusalMs } = retentionOf(state, once.keys, once.retentionMs);
  return copied({ ...once, keys: undefined, retentionMs, refusalMs });
}
