/** The clusters from which a cluster was restored, as an entry of the system database. Backups name them, so that related clusters can be told from others. */
import { type Command, type CounterMachine, systemDatabase } from "@quipu/state";

const name = { database: systemDatabase, key: new TextEncoder().encode("ancestors") };
/** The first one and the latest ones are kept. Backups of those between are long gone. */
const ancestorsMax = 64;

/** Ids of clusters, the oldest first. `machine`: of the first shard. */
export function ancestorsOf(machine: CounterMachine): readonly string[] {
  const found = machine.read({ type: "get", ...name });
  return found.type === "bytes" ? new TextDecoder().decode(found.value).split(",").slice(1) : [];
}

/** The command that makes the cluster `parent` the latest ancestor. */
export function addAncestor(machine: CounterMachine, parent: string): Command {
  const all = [...ancestorsOf(machine), parent];
  const kept = all.length > ancestorsMax ? all.toSpliced(1, 1) : all;
  // The leading comma keeps an id of digits from being stored as a number.
  const value = new TextEncoder().encode(`,${kept.join()}`);
  return { type: "set", ...name, value, condition: "always", returnPrevious: false, expiry: { type: "clear" } };
}
