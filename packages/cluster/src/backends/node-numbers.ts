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
import { z } from "zod";
import { SharedRegister } from "../metadata/shared-register.ts";
import {
  describeExternalLog,
  type ExternalLogBackend,
  type ExternalLogIdentity,
  ExternalLogRegister,
} from "./service-directory.ts";

/** The maximum number of nodes: the state machine remembers no more writers than this. */
const nodesMax = 65_535;
const incarnationMax = 0xffff_ffff;
/** The number of node registers that are read concurrently. */
const readsAtOnce = 32;

const numbersSchema = z.object({ log: z.string(), next: z.number().int() });

/** The register of one node. */
interface Starts {
  readonly incarnation: number;
  readonly report?: string | undefined;
  readonly isRetired?: boolean | undefined;
}

const startsSchema: z.ZodType<Starts> = z.object({
  incarnation: z.number().int(),
  report: z.string().optional(),
  isRetired: z.boolean().optional(),
});

export class NodeNumbers {
  readonly #identity: ExternalLogRegister;
  /** The service's register with the id of the log and the next free node number. */
  readonly #numbers: SharedRegister<{ readonly log: string; readonly next: number }>;
  readonly #registers: MetadataStore;
  readonly #backend: ExternalLogBackend;
  readonly #random: Random;

  constructor(options: {
    /** The node's own metadata file. */
    readonly metadata: MetadataStore;
    readonly registers: MetadataStore;
    readonly backend: ExternalLogBackend;
    readonly random: Random;
  }) {
    this.#identity = new ExternalLogRegister(options.metadata);
    this.#numbers = new SharedRegister(options.registers, "nodes", numbersSchema);
    this.#registers = options.registers;
    this.#backend = options.backend;
    this.#random = options.random;
  }

  /**
   * Returns the node number of this data directory, and assigns one if the directory is new. Rejects with
   * INVALID_CONFIGURATION if the service has another log than the directory's, or none.
   */
  async node(): Promise<number> {
    const own = await this.#identity.load();
    if (own !== undefined) {
      const numbers = await this.#numbers.get();
      if (numbers?.log === own.log) return own.node;
      const found = numbers === undefined ? "the service has no such log" : "the service now has another log";
      throw new QuipuError(
        "INVALID_CONFIGURATION",
        `the data directory ${describeExternalLog(this.#backend)} But ${found}.`,
      );
    }
    const { log, next } = await this.#numbers.change((numbers = { log: this.#drawId(), next: 1 }) => {
      if (numbers.next <= nodesMax) return { ...numbers, next: numbers.next + 1 };
      const why = `${nodesMax} data directories were made for this log; start one of those again`;
      throw new QuipuError("INVALID_CONFIGURATION", why);
    });
    await this.#identity.store({ ...this.#backend, log, node: next - 1, incarnation: 0 });
    return next - 1;
  }

  /** Returns the unique id of the log. Call it after {@link NodeNumbers.node} has resolved. */
  async logId(): Promise<string> {
    return (await this.#own()).log;
  }

  /**
   * Raises the incarnation durably, in the service and on this node. Call it after {@link NodeNumbers.node} has
   * resolved.
   */
  async nextIdentity(): Promise<WriterIdentity> {
    const own = await this.#own();
    const { node } = own;
    const { incarnation } = await this.#starts(node).change((starts) => {
      if (starts?.isRetired === true) throw retired(node);
      const last = Math.max(own.incarnation, starts?.incarnation ?? 0);
      if (last < incarnationMax) return { incarnation: last + 1 };
      throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `node ${node} has used up its incarnation numbers`);
    });
    await this.#identity.store({ ...own, incarnation });
    return { node, incarnation };
  }

  /**
   * Stores a report for the other nodes. Does nothing if this node has started again elsewhere, from a copy of its
   * directory.
   */
  async storeReport(report: string): Promise<void> {
    const { node, incarnation } = await this.#own();
    await this.#starts(node).change((starts) =>
      starts?.incarnation === incarnation ? { ...starts, report } : undefined,
    );
  }

  /**
   * Returns the other nodes that have ever started, are not retired, and have not stored this report since their last
   * start.
   */
  async othersWithout(report: string): Promise<readonly number[]> {
    const own = (await this.#own()).node;
    const count = ((await this.#numbers.get())?.next ?? 1) - 1;
    const others = Array.from({ length: count }, (_, at) => at + 1).filter((node) => node !== own);
    const found: number[] = [];
    for (let from = 0; from < others.length; from += readsAtOnce) {
      const nodes = others.slice(from, from + readsAtOnce);
      for (const [at, starts] of (await Promise.all(nodes.map((node) => this.#starts(node).get()))).entries()) {
        if (starts !== undefined && starts.isRetired !== true && starts.report !== report)
          found.push(nodes[at] as number);
      }
    }
    return found;
  }

  /** Returns the error that must stop the node if it was retired, otherwise undefined. */
  async retirement(node: number): Promise<QuipuError | undefined> {
    return (await this.#starts(node).get())?.isRetired === true ? retired(node) : undefined;
  }

  /** Retires a node for good: {@link NodeNumbers.nextIdentity} rejects on it afterwards. */
  async retire(node: number): Promise<void> {
    await this.#starts(node).change((starts) => ({ incarnation: starts?.incarnation ?? 0, isRetired: true }));
  }

  async #own(): Promise<ExternalLogIdentity> {
    const own = this.#identity.value ?? (await this.#identity.load());
    if (own === undefined) throw new QuipuError("STORE_CORRUPT", "the node has no identity");
    return own;
  }

  #starts(node: number): SharedRegister<Starts> {
    return new SharedRegister(this.#registers, `node/${node}`, startsSchema);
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
