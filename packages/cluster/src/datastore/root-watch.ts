/**
 * Ends a node whose datastore has gone back in time, or whose cluster was adopted (docs/design/datastore.md#rewinds-and-copies).
 * The node that notices a rewind leaves a mark in the root, and the others find it there.
 */
import { clusterText, QuipuError } from "@quipu/core";
import { LogRewound } from "@quipu/log";
import { Controller } from "@quipu/shard";
import { type DatastoreOptions, untilAnswered } from "./datastore.ts";
import { MustRejoin } from "./membership.ts";
import { refusalOf, refuse, type Root, rootRegister, wentBack } from "./root.ts";

const checkIntervalMs = 1_000;
/** Most checks do not read the root, so that an idle node sends few statements. */
const checksPerRead = 10;

export class RootWatch {
  readonly #options: DatastoreOptions;
  readonly #root: Root;
  #loop: Controller | undefined;
  #isOver = false;

  constructor(options: DatastoreOptions, root: Root) {
    this.#options = { ...options, isStopped: () => this.#isOver || options.isStopped() };
    this.#root = root;
  }

  /** Starts to read the root. While `isUrgent` returns true, it does so often enough to come before an eviction. */
  start(isUrgent: () => boolean): void {
    let checks = 0;
    const reconcile = async (): Promise<void> => {
      if (++checks % checksPerRead === 0 || isUrgent()) await this.#read();
    };
    const { clock, monitor, onFatal } = this.#options;
    this.#loop = new Controller({ clock, monitor, onFatal }, { name: "root", intervalMs: checkIntervalMs, reconcile });
  }

  close(): void {
    this.#isOver = true;
    void this.#loop?.close();
  }

  /**
   * Marks the root if `check` rejects with {@link LogRewound}, and ends the node. Each attempt checks again, because after
   * an outage the server that has all changes may be back.
   */
  readonly onRewind = async (check: () => Promise<unknown>): Promise<void> => {
    const markIfRewound = async (): Promise<QuipuError> => {
      try {
        await check();
        return new MustRejoin("the datastore was briefly missing acknowledged writes");
      } catch (error) {
        if (!(error instanceof LogRewound)) throw error;
        return await this.#mark(error.message);
      }
    };
    this.#end(await untilAnswered(this.#options, markIfRewound).catch((error: unknown) => error));
  };

  /** Ends the node because its archive contradicts the datastore, and resolves to the error. Rejects if the datastore is away. */
  async onOtherHistory(evidence: string, mayMark: boolean): Promise<QuipuError> {
    const error = mayMark ? await this.#mark(evidence) : wentBack(this.#options.service.description, evidence);
    this.#end(error);
    return error;
  }

  async #mark(evidence: string): Promise<QuipuError> {
    const { service } = this.#options;
    const isUnmarked = (found?: Root): found is Root =>
      found?.cluster === this.#root.cluster && found.rewound === undefined;
    await rootRegister(service).change((found) => (isUnmarked(found) ? { ...found, rewound: evidence } : found));
    return wentBack(service.description, evidence);
  }

  async #read(): Promise<void> {
    const { service } = this.#options;
    const found = await rootRegister(service).get();
    // A root that was deleted harms no running node.
    if (found === undefined) return;
    if (found.cluster !== this.#root.cluster) {
      const [own, other] = [this.#root.cluster, found.cluster].map(clusterText);
      const what = `this node belongs to cluster ${own}, but ${service.description} now has cluster ${other}`;
      return this.#end(refuse(`${what}. To join that cluster, restart the node without its data directory`));
    }
    const refusal = refusalOf(service, found);
    if (refusal !== undefined) this.#end(refusal);
  }

  #end(error: unknown): void {
    if (this.#options.isStopped()) return;
    this.close();
    this.#options.onFatal(error);
  }
}
