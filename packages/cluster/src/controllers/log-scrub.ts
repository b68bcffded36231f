/**
 * Looks for damage in the write-ahead log and the metadata file while the node runs, because memory still has all that they
 * hold. At a start, the same damage would cost the node its whole log (docs/design/storage.md#the-scrub).
 */
import { type Clock, QuipuError } from "@quipu/core";
import type { MetadataStore, WriteAheadLog } from "@quipu/log";
import { Controller } from "@quipu/shard";
import type { Scrubber } from "@quipu/store";

export interface LogScrubOptions {
  readonly wal: Pick<WriteAheadLog, "scrub" | "retireDamaged" | "sizeBytes">;
  readonly metadata: Pick<MetadataStore, "scrub">;
  readonly scrubber: Scrubber;
  readonly clock: Clock;
  /** Called with each damage, and again from time to time until it is repaired. */
  readonly onDamage: ((error: QuipuError) => void) | undefined;
  readonly onFatal: (error: unknown) => void;
}

/** The pause while damage lasts. */
const soonMs = 2_000;

export class LogScrub {
  readonly #options: LogScrubOptions;
  readonly #loop: Controller;
  readonly #closed = new AbortController();

  constructor(options: LogScrubOptions) {
    this.#options = options;
    const { wal, scrubber, clock, onFatal } = options;
    const intervalMs = (): number => (scrubber.otherDamaged > 0 ? soonMs : scrubber.intervalMsFor(wal.sizeBytes));
    this.#loop = new Controller({ clock, onFatal }, { name: "scrub", intervalMs, reconcile: () => this.#reconcile() });
  }

  async close(): Promise<void> {
    this.#closed.abort(new QuipuError("SHUTTING_DOWN", "the node is stopping"));
    await this.#loop.close();
    this.#options.scrubber.otherDamaged = 0;
  }

  async #reconcile(): Promise<void> {
    const { wal, scrubber } = this.#options;
    const before = scrubber.otherDamaged;
    if (before === 0) await this.#readFiles();
    const damage = wal.retireDamaged();
    scrubber.otherDamaged = damage.length;
    for (let left = before; left > damage.length; left--) scrubber.countRepair();
    const next =
      "The file will be deleted once a majority has checkpointed its records and no archive, backup or standby needs them: start the nodes that are down";
    if (damage.length > 0) this.#report(`${damage[0]}. ${next}, and keep this one running`);
  }

  async #readFiles(): Promise<void> {
    const { wal, metadata, scrubber, clock } = this.#options;
    const { signal } = this.#closed;
    const ofLog = await scrubber.run(
      clock,
      (pace) => wal.scrub((bytes) => pace(bytes).then(() => signal.throwIfAborted())),
      signal,
    );
    for (const damage of [...ofLog, (await metadata.scrub?.()) ?? []].flat()) {
      this.#report(`${damage}. Rewriting it from memory`);
      scrubber.countRepair();
    }
  }

  #report(text: string): void {
    this.#options.onDamage?.(new QuipuError("STORE_CORRUPT", text));
  }
}
