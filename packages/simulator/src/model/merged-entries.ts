/**
 * Checks that a merge has brought exactly the keys of its source to the target. All replicas import the same bytes, so
 * their state hashes would not show a wrong copy.
 */
import type { ShardMerge } from "@quipu/routing";
import { type CounterMachine, systemDatabase } from "@quipu/state";
import { check } from "../failure.ts";

const counterPrefix = 0x63;

/** `target` has just applied the last step. `frozenAtMs` is the log time at which the source froze. */
export function checkMergedEntries(
  merge: ShardMerge,
  source: CounterMachine,
  target: CounterMachine,
  frozenAtMs: number,
): void {
  const name = `the merge of shard ${merge.source} into ${merge.target}`;
  check(source.isFrozen, "merge", () => `${name} is complete, and its source is not frozen`);
  check(target.appliedLsn > source.appliedLsn, "merge", () => `positions go back in ${name}`);
  check(target.logTimeMs >= frozenAtMs, "merge", () => `log time goes back in ${name}`);
  check(target.rules.list.version === source.rules.list.version, "merge", () => `the rules differ in ${name}`);
  const [before, after] = [keysOf(source, merge), keysOf(target, merge)];
  for (const key of new Set([...before.keys(), ...after.keys()])) {
    const [was, is] = [before.get(key), after.get(key)];
    check(was === is, "merge", () => `${JSON.stringify(key)} was ${was} before ${name}, and is ${is}`);
  }
}

function keysOf(machine: CounterMachine, { sourceSlots }: ShardMerge): ReadonlyMap<string, string> {
  const entries = machine.snapshot().filter(({ key: [prefix, high = 0, low = 0, database = 0] }) => {
    return prefix === counterPrefix && database < systemDatabase && sourceSlots.has(256 * high + low);
  });
  return new Map(entries.map(({ key, value }) => [String.fromCharCode(...key), value.join()]));
}
