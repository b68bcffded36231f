/**
 * Ends a node whose datastore has gone back in time, or whose cluster was adopted (docs/design/datastore.md#rewinds-and-copies).
 * The node that notices a rewind leaves a mark in the root, and the others find it there. The leader also keeps the
 * root's identity and hashes up to date: a datastore that the running cluster writes to is the original.
 */
import { clusterText, QuipuError } from "@quipu/core";
import { LogRewound } from "@quipu/log";
import { Controller } from "@quipu/shard";
import { type DatastoreOptions, untilAnswered } from "./datastore.ts";
import { identityOf, withIdentity } from "./identity.ts";
import { MustRejoin } from "./membership.ts";
import { refusalOf, refuse, type Root, rootRegister, wentBack } from "./root.ts";

const checkIntervalMs = 1_000;
/** Most checks do not read the root, so that an idle node sends few statements. */
const checksPerRead = 10;

/** The node that watches. */
interface Watcher {
  /** While it returns true, the root is read often enough to come before an eviction. */
  readonly isUrgent: () => boolean;
  readonly isLeader: () => boolean;
  /** Returns the hashes of the secrets that the node uses now. */
  readonly secretHashes: () => readonly string[];
}

export class RootWatch {
  readonly #options: DatastoreOptions;
  readonly #root: Root;
  #loop: Controller | undefined;
  #isOver = false;

  constructor(options: DatastoreOptions, root: Root) {
    this.#options = { ...options, isStopped: () => this.#isOver || options.isStopped() };
    this.#root = root;
  }

  start({ isUrgent, isLeader, secretHashes }: Watcher): void {
    let checks = 0;
    let recorded: string | undefined;
    const reconcile = async (): Promise<void> => {
      const isDue = ++checks % checksPerRead === 0;
      if (isDue || isUrgent()) await this.#read();
      const own = isLeader() && !this.#isOver ? secretHashes() : undefined;
      if (own !== undefined && (isDue || own.join("\n") !== recorded)) await this.#record(own);
      recorded = own?.join("\n");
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

  async #record(secretHashes: readonly string[]): Promise<void> {
    const { service } = this.#options;
    const present = await identityOf(service);
    await rootRegister(service).change((found) =>
      found?.cluster === this.#root.cluster ? { ...withIdentity(found, present), secretHashes } : found,
    );
  }

  #end(error: unknown): void {
    if (this.#options.isStopped()) return;
    this.close();
    this.#options.onFatal(error);
  }
}
