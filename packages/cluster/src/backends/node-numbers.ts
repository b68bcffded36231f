/**
 * Assigns numbers to external-log nodes.
 *
 * The service gives each data directory a number and counts its starts (the incarnation). The node's own disk cannot do
 * that: a directory that was copied or restored from a backup must not reuse record ids. A node can also store a report
 * for the others next to its count; its next start removes the report.
 */
import { QuipuError, type Random } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import type { WriterIdentity } from "@quipu/shard";
import {
  describeExternalLog,
  type ExternalLogBackend,
  type ExternalLogIdentity,
  loadExternalLog,
  storeExternalLog,
} from "./service-directory.ts";

/** The service's register with the id of the log and the next free node number. */
const numbersKey = "fronts";
/** The maximum number of nodes: the state machine remembers no more writers than this. */
const nodesMax = 65_535;
const incarnationMax = 0xffff_ffff;
/** The number of node registers that are read concurrently. */
const readsAtOnce = 32;
/**
 * The limit on compare-and-set attempts. Several nodes may take numbers at the same time, and one succeeds in each
 * attempt.
 */
const attemptsMax = 100;

interface StoredNumbers {
  readonly log: string;
  readonly next: number;
}

/** The register of one node. */
interface Starts {
  readonly incarnation: number;
  readonly report?: string;
  readonly isRetired?: true;
}

export class NodeNumbers {
  /** The node's own metadata file. */
  readonly #metadata: MetadataStore;
  readonly #registers: MetadataStore;
  readonly #backend: ExternalLogBackend;
  readonly #random: Random;

  constructor(options: {
    readonly metadata: MetadataStore;
    readonly registers: MetadataStore;
    readonly backend: ExternalLogBackend;
    readonly random: Random;
  }) {
    this.#metadata = options.metadata;
    this.#registers = options.registers;
    this.#backend = options.backend;
    this.#random = options.random;
  }

  /**
   * Returns the node number of this data directory, and assigns one if the directory is new. Rejects with
   * INVALID_CONFIGURATION if the service has another log than the directory's, or none.
   */
  async node(): Promise<number> {
    const own = await loadExternalLog(this.#metadata);
    if (own !== undefined) {
      const fronts = await this.#numbers();
      if (fronts?.value.log === own.identity.log) return own.identity.node;
      const found = fronts === undefined ? "the service has no such log" : "the service now has another log";
      throw new QuipuError(
        "INVALID_CONFIGURATION",
        `the data directory ${describeExternalLog(this.#backend)} But ${found}.`,
      );
    }
    const { log, node } = await this.#takeNumber();
    await storeExternalLog(this.#metadata, 0, { ...this.#backend, log, node, incarnation: 0 });
    return node;
  }

  /** Returns the unique id of the log. Call it after {@link NodeNumbers.node} has resolved. */
  async logId(): Promise<string> {
    return (await this.#own()).identity.log;
  }

  /**
   * Raises the incarnation durably, in the service and on this node. Call it after {@link NodeNumbers.node} has
   * resolved.
   */
  async nextIdentity(): Promise<WriterIdentity> {
    const own = await this.#own();
    const { node } = own.identity;
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      const { version, value } = await this.#starts(node);
      if (value.isRetired === true) throw retired(node);
      const last = Math.max(own.identity.incarnation, value.incarnation);
      if (last >= incarnationMax)
        throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `node ${node} has used up its incarnation numbers`);
      const incarnation = last + 1;
      if (!(await this.#registers.compareAndSet(startsKey(node), version, encode({ incarnation })))) continue;
      const identity: ExternalLogIdentity = { ...own.identity, incarnation };
      await storeExternalLog(this.#metadata, own.version, identity);
      return { node, incarnation };
    }
    throw new QuipuError(
      "DATA_DIRECTORY_IN_USE",
      `other processes keep starting as node ${node}: is the directory a copy?`,
    );
  }

  /**
   * Stores a report for the other nodes. Does nothing if this node has started again elsewhere, from a copy of its
   * directory.
   */
  async storeReport(report: string): Promise<void> {
    const { node, incarnation } = (await this.#own()).identity;
    await this.#change(node, (starts) => (starts.incarnation === incarnation ? { ...starts, report } : undefined));
  }

  /**
   * Returns the other nodes that have ever started, are not retired, and have not stored this report since their last
   * start.
   */
  async othersWithout(report: string): Promise<readonly number[]> {
    const own = (await this.#own()).identity.node;
    const count = ((await this.#numbers())?.value.next ?? 1) - 1;
    const others = Array.from({ length: count }, (_, at) => at + 1).filter((node) => node !== own);
    const found: number[] = [];
    for (let from = 0; from < others.length; from += readsAtOnce) {
      const nodes = others.slice(from, from + readsAtOnce);
      for (const [at, { value }] of (await Promise.all(nodes.map((node) => this.#starts(node)))).entries()) {
        if (value.incarnation > 0 && value.isRetired !== true && value.report !== report)
          found.push(nodes[at] as number);
      }
    }
    return found;
  }

  /** Returns the error that must stop the node if it was retired, otherwise undefined. */
  async retirement(node: number): Promise<QuipuError | undefined> {
    return (await this.#starts(node)).value.isRetired === true ? retired(node) : undefined;
  }

  /** Retires a node for good: {@link NodeNumbers.nextIdentity} rejects on it afterwards. */
  retire(node: number): Promise<void> {
    return this.#change(node, ({ incarnation }) => ({ incarnation, isRetired: true }));
  }

  async #change(node: number, next: (starts: Starts) => Starts | undefined): Promise<void> {
    const { version, value } = await this.#starts(node);
    const changed = next(value);
    if (changed === undefined || (await this.#registers.compareAndSet(startsKey(node), version, encode(changed))))
      return;
    throw new QuipuError("OVERLOADED", `node ${node} has just started or stopped; retry`);
  }

  async #own(): Promise<{ readonly version: number; readonly identity: ExternalLogIdentity }> {
    const own = await loadExternalLog(this.#metadata);
    if (own === undefined) throw new QuipuError("STORE_CORRUPT", "the node has no identity");
    return own;
  }

  async #starts(node: number): Promise<{ readonly version: number; readonly value: Starts }> {
    const key = startsKey(node);
    const stored = await this.#registers.get(key);
    if (stored === undefined) return { version: 0, value: { incarnation: 0 } };
    const value = decode(key, stored.value) as Starts;
    if (!Number.isSafeInteger(value.incarnation)) throw notOurs(key);
    return { version: stored.version, value };
  }

  async #takeNumber(): Promise<{ readonly log: string; readonly node: number }> {
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      const stored = await this.#numbers();
      const { log, next } = stored?.value ?? { log: this.#drawId(), next: 1 };
      if (next > nodesMax) {
        const why = `${nodesMax} data directories were made for this log; start one of those again`;
        throw new QuipuError("INVALID_CONFIGURATION", why);
      }
      const value = encode({ log, next: next + 1 } satisfies StoredNumbers);
      if (await this.#registers.compareAndSet(numbersKey, stored?.version ?? 0, value)) return { log, node: next };
    }
    throw new QuipuError("OVERLOADED", "too many nodes take a number at the same time; retry");
  }

  async #numbers(): Promise<{ readonly version: number; readonly value: StoredNumbers } | undefined> {
    const stored = await this.#registers.get(numbersKey);
    if (stored === undefined) return undefined;
    const { log, next } = decode(numbersKey, stored.value) as Partial<StoredNumbers>;
    if (typeof log !== "string" || !Number.isSafeInteger(next)) throw notOurs(numbersKey);
    return { version: stored.version, value: { log, next: next as number } };
  }

  #drawId(): string {
    const draw = (): string => this.#random.uint32().toString(16).padStart(8, "0");
    return draw() + draw();
  }
}

function retired(node: number): QuipuError {
  const why = `node ${node} was given up as lost when a command was voided, and its state may differ from that of the others`;
  return new QuipuError("DATA_DIRECTORY_UNUSABLE", `${why}; start it with an empty data directory`);
}

function startsKey(node: number): string {
  return `front/${node}`;
}

function encode(value: Starts | StoredNumbers): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value));
}

function decode(key: string, bytes: Uint8Array): object {
  try {
    const value: unknown = JSON.parse(new TextDecoder().decode(bytes));
    if (typeof value === "object" && value !== null) return value;
  } catch {
    // Invalid JSON throws the same error as a wrong type, below.
  }
  throw notOurs(key);
}

function notOurs(key: string): QuipuError {
  return new QuipuError("LOG_CORRUPT", `the register ${key} of the service does not decode`);
}
