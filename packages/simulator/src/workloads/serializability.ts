/**
 * Checks that transactions are strictly serializable: that there is one order of all of them, consistent with real
 * time, in which each saw the results of those before it. Every write stores a unique value and returns the one that it
 * replaced, so all dependencies are known (Adya 1999; Elle, VLDB 2020). The check searches for a cycle among them.
 */

export interface RegisterWrite {
  readonly key: string;
  readonly value: string;
  /** The value that the write replaced; null if the key was absent. */
  readonly previous: string | null;
}

export interface RegisterRead {
  readonly key: string;
  readonly value: string | null;
}

/** A committed transaction. */
export interface RegisterTransaction {
  readonly name: string;
  readonly invokedAt: number;
  readonly returnedAt: number;
  readonly reads: readonly RegisterRead[];
  readonly writes: readonly RegisterWrite[];
}

/** An edge of the dependency graph: `to` must come later, for the reason `why`. */
interface Dependency {
  readonly to: number;
  readonly why: string;
}

/** Returns a description of a contradiction, or undefined if the transactions are strictly serializable. */
export function findContradiction(transactions: readonly RegisterTransaction[]): string | undefined {
  const versions = new Versions(transactions);
  if (versions.contradiction !== undefined) return versions.contradiction;
  // After the transactions, the graph has a node for each moment at which one returned, so that real time needs O(n)
  // edges and not n².
  const returns = transactions
    .map(({ returnedAt }, index) => ({ returnedAt, index }))
    .sort((left, right) => left.returnedAt - right.returnedAt);
  const graph: Dependency[][] = Array.from({ length: 2 * transactions.length }, () => []);
  const momentOf = (order: number): number => transactions.length + order;
  for (const [order, { index }] of returns.entries()) {
    (graph[index] as Dependency[]).push({ to: momentOf(order), why: "had returned" });
    if (order > 0) (graph[momentOf(order - 1)] as Dependency[]).push({ to: momentOf(order), why: "" });
  }
  for (const [index, { invokedAt }] of transactions.entries()) {
    const before = countBefore(returns, invokedAt);
    if (before > 0) (graph[momentOf(before - 1)] as Dependency[]).push({ to: index, why: "before this began" });
    for (const dependency of versions.behind(index)) (graph[index] as Dependency[]).push(dependency);
  }
  const circle = findCycle(graph);
  if (circle === undefined) return undefined;
  const nameOf = (node: number): string => transactions[node]?.name ?? "…";
  return circle.map(({ from, why }) => `${nameOf(from)} [${why}]`).join(" → ");
}

/** Indexes each value of each key by the transactions that wrote, replaced and read it. */
class Versions {
  contradiction: string | undefined;
  readonly #transactions: readonly RegisterTransaction[];
  readonly #writers = new Map<string, number>();
  /** The transaction that replaced each value, by key and value. */
  readonly #successors = new Map<string, number>();
  readonly #readers = new Map<string, number[]>();

  constructor(transactions: readonly RegisterTransaction[]) {
    this.#transactions = transactions;
    for (const [index, { writes }] of transactions.entries()) {
      for (const { key, value } of writes) this.#writers.set(versionOf(key, value), index);
    }
    for (const [index, { name, reads, writes }] of transactions.entries()) {
      for (const { key, previous } of writes) {
        this.#mustExist(name, key, previous);
        const version = versionOf(key, previous);
        const other = this.#successors.get(version);
        if (other !== undefined) {
          const both = `${name} and ${transactions[other]?.name ?? ""}`;
          this.contradiction ??= `${both} both replaced ${String(previous)} of ${key}: one change is lost`;
        }
        this.#successors.set(version, index);
      }
      for (const { key, value } of reads) {
        this.#mustExist(name, key, value);
        const version = versionOf(key, value);
        const readers = this.#readers.get(version);
        if (readers === undefined) this.#readers.set(version, [index]);
        else readers.push(index);
      }
    }
  }

  /** Yields the transactions that must come after transaction `index`. */
  *behind(index: number): Generator<Dependency> {
    const { reads, writes } = this.#transactions[index] as RegisterTransaction;
    for (const { key, value } of writes) {
      const version = versionOf(key, value);
      yield* this.#edges(index, [this.#successors.get(version)], `${key}=${value} was replaced by`);
      yield* this.#edges(index, this.#readers.get(version) ?? [], `${key}=${value} was read by`);
    }
    for (const { key, value } of reads) {
      yield* this.#edges(
        index,
        [this.#successors.get(versionOf(key, value))],
        `read ${key}=${String(value)}, replaced by`,
      );
    }
  }

  *#edges(from: number, targets: readonly (number | undefined)[], why: string): Generator<Dependency> {
    for (const to of targets) if (to !== undefined && to !== from) yield { to, why };
  }

  /** Records a contradiction if no committed transaction wrote the value that `name` saw. */
  #mustExist(name: string, key: string, value: string | null): void {
    if (value === null || this.#writers.has(versionOf(key, value))) return;
    this.contradiction ??= `${name} saw ${key}=${value}, which nobody wrote who was done`;
  }
}

function versionOf(key: string, value: string | null): string {
  return `${key} ${value ?? ""}`;
}

function countBefore(returns: readonly { readonly returnedAt: number }[], time: number): number {
  let low = 0;
  for (let high = returns.length; low < high;) {
    const middle = (low + high) >>> 1;
    if ((returns[middle]?.returnedAt ?? Infinity) < time) low = middle + 1;
    else high = middle;
  }
  return low;
}

interface Edge {
  readonly from: number;
  readonly why: string;
}

/** Returns the shortest cycle of the graph, or undefined if there is none. */
function findCycle(graph: readonly (readonly Dependency[])[]): readonly Edge[] | undefined {
  const left = withoutEnds(graph);
  let shortest: readonly Edge[] | undefined;
  for (const start of left) {
    const circle = circleThrough(graph, left, start);
    if (circle !== undefined && (shortest === undefined || circle.length < shortest.length)) shortest = circle;
  }
  return shortest;
}

/** Returns the nodes that remain after repeatedly removing those without incoming edges. */
function withoutEnds(graph: readonly (readonly Dependency[])[]): ReadonlySet<number> {
  const incoming = graph.map(() => 0);
  for (const edges of graph) for (const { to } of edges) incoming[to] = (incoming[to] ?? 0) + 1;
  const free = incoming.flatMap((count, node) => (count === 0 ? [node] : []));
  const left = new Set(graph.keys());
  for (let node = free.pop(); node !== undefined; node = free.pop()) {
    left.delete(node);
    for (const { to } of graph[node] ?? []) {
      incoming[to] = (incoming[to] ?? 0) - 1;
      if (incoming[to] === 0) free.push(to);
    }
  }
  return left;
}

function circleThrough(
  graph: readonly (readonly Dependency[])[],
  among: ReadonlySet<number>,
  start: number,
): readonly Edge[] | undefined {
  const cameFrom = new Map<number, Edge>();
  const queue = [start];
  for (const node of queue) {
    for (const { to, why } of graph[node] ?? []) {
      if (!among.has(to) || cameFrom.has(to)) continue;
      cameFrom.set(to, { from: node, why });
      if (to !== start) {
        queue.push(to);
        continue;
      }
      const circle: Edge[] = [];
      let edge = cameFrom.get(start);
      while (edge !== undefined) {
        circle.unshift(edge);
        edge = edge.from === start ? undefined : cameFrom.get(edge.from);
      }
      return circle;
    }
  }
  return undefined;
}
