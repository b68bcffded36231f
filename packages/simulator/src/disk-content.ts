/** The directories of a simulated disk, each as the cache shows it and as a crash would leave it. */
import type { Random } from "@quipu/core";
import { FileContent } from "./file-content.ts";

type DiskNode = DiskDirectory | FileContent;

/** The names that one operation sets, or removes (undefined). They change together, so a rename is atomic. */
type NameChange = readonly (readonly [string, DiskNode | undefined])[];

export class DiskDirectory {
  readonly #cached: Map<string, DiskNode> = new Map();
  readonly #durable: Map<string, DiskNode> = new Map();
  /** Changes since the last sync, oldest first. */
  #unsynced: NameChange[] = [];
  /** The number of changes ever made. */
  changes = 0;

  get(name: string): DiskNode | undefined {
    return this.#cached.get(name);
  }

  names(): readonly string[] {
    return [...this.#cached.keys()].sort();
  }

  change(change: NameChange): void {
    apply(this.#cached, change);
    this.#unsynced.push(change);
    this.changes++;
  }

  /** Makes the first `upTo` changes ever made durable. */
  sync(upTo: number): void {
    const count = Math.max(0, upTo - (this.changes - this.#unsynced.length));
    for (const change of this.#unsynced.slice(0, count)) apply(this.#durable, change);
    this.#unsynced = this.#unsynced.slice(count);
  }

  afterCrash(keep: () => boolean, random: Random): DiskDirectory {
    for (const change of this.#unsynced) if (keep()) apply(this.#durable, change);
    const after = new DiskDirectory();
    const copies = new Map<DiskNode, DiskNode>();
    for (const [name, node] of [...this.#durable].sort(byName)) {
      const copy = copies.get(node) ?? node.afterCrash(keep, random);
      copies.set(node, copy);
      after.#durable.set(name, copy);
      after.#cached.set(name, copy);
    }
    return after;
  }

  /** Returns the entry that a crash is certain to keep under this name. */
  durable(name: string): DiskNode | undefined {
    return this.#durable.get(name);
  }

  clone(): DiskDirectory {
    const copies = new Map<DiskNode, DiskNode>();
    const copyOf = (node: DiskNode): DiskNode => {
      const copy = copies.get(node) ?? node.clone();
      copies.set(node, copy);
      return copy;
    };
    const after = new DiskDirectory();
    for (const [name, node] of this.#cached) after.#cached.set(name, copyOf(node));
    for (const [name, node] of this.#durable) after.#durable.set(name, copyOf(node));
    after.#unsynced = this.#unsynced.map((change) =>
      change.map(([name, node]) => [name, node && copyOf(node)] as const),
    );
    after.changes = this.changes;
    return after;
  }

  usedBytes(): number {
    let sum = 0;
    for (const node of this.#cached.values()) sum += node instanceof FileContent ? node.size : node.usedBytes();
    return sum;
  }

  paths(prefix: string): readonly string[] {
    return [...this.#cached]
      .sort(byName)
      .flatMap(([name, node]) => (node instanceof FileContent ? [prefix + name] : node.paths(`${prefix}${name}/`)));
  }
}

function apply(names: Map<string, DiskNode>, change: NameChange): void {
  for (const [name, node] of change) {
    if (node === undefined) names.delete(name);
    else names.set(name, node);
  }
}

/** Compares names by code units, because a locale's order would differ between machines. */
function byName(left: readonly [string, unknown], right: readonly [string, unknown]): number {
  return left[0] < right[0] ? -1 : left[0] > right[0] ? 1 : 0;
}
