/**
 * The list of clusters from which a cluster was restored, stored as a key of the system database. Backups include it,
 * so that related clusters can be told from unrelated ones.
 */
import { type Command, type CounterMachine, systemDatabase } from "@quipu/state";

const name = { database: systemDatabase, key: new TextEncoder().encode("ancestors") };
/**
 * The maximum length of the list. The first and the latest ancestors are kept: backups of those between are long gone.
 */
const ancestorsMax = 64;

/** Returns the ids of the ancestors, oldest first. `machine` is the state of the first shard. */
export function ancestorsOf(machine: CounterMachine): readonly string[] {
  const found = machine.read({ type: "get", ...name });
  return found.type === "bytes" ? new TextDecoder().decode(found.value).split(",").slice(1) : [];
}

/** Returns the command that adds the cluster `parent` as the latest ancestor. */
export function addAncestor(machine: CounterMachine, parent: string): Command {
  const all = [...ancestorsOf(machine), parent];
  const kept = all.length > ancestorsMax ? all.toSpliced(1, 1) : all;
  // The leading comma keeps an id of digits from being stored as a number.
  const value = new TextEncoder().encode(`,${kept.join()}`);
  return { type: "set", ...name, value, condition: "always", returnPrevious: false, expiry: { type: "clear" } };
}
