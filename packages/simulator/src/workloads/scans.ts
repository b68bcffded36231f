/**
 * Clients scan keys that never change, a page at a turn and each page at another node. So their cursors cross splits,
 * merges and moves. Every scan must return each key once.
 */
import { QuipuError } from "@quipu/core";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import { itemsOf, type MixedWorkload, numberOf, type WorkloadOptions } from "./workload.ts";

/** No other workload uses this database. */
const database = 9;
const keys = Array.from({ length: 12 }, (_, number) => `scanned ${number}`).sort();
const scansAtOnce = 4;

interface OpenScan {
  readonly cursor: number;
  readonly found: readonly string[];
  /** The number of merges before its first page. */
  readonly merges: number;
}

export class ScanWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  /** The scans that wait for their next turn. */
  readonly #paused: OpenScan[] = [];

  constructor(options: WorkloadOptions) {
    this.#options = options;
  }

  async open(): Promise<void> {
    const { asker } = this.#options;
    await Promise.all(
      keys.map((key) => asker.askUntilKnown(key, { type: "add", database, key: bytesOf(key), delta: 1 })),
    );
  }

  step(): Promise<void> {
    const { random, effects } = this.#options;
    const [scan] = this.#paused.splice(random.below(scansAtOnce), 1);
    return this.#nextPage(scan ?? { cursor: 0, found: [], merges: effects.get("shards merged") });
  }

  async finish(): Promise<void> {
    while (this.#paused.length > 0) await Promise.all(this.#paused.splice(0).map((scan) => this.#nextPage(scan)));
  }

  async #nextPage(scan: OpenScan): Promise<void> {
    const { asker, random, effects } = this.#options;
    const count = 1 + random.below(4);
    const answer = await asker.read({ type: "scan", database, cursor: scan.cursor, count, pattern: null });
    if (answer instanceof QuipuError) {
      this.#paused.push(scan);
      return await asker.pause(50_000);
    }
    const [cursor, page] = itemsOf(answer);
    check(page !== undefined, "scan", () => `a scan got ${outcomeText(answer)}`);
    const names = itemsOf(page).map((key) => (key.type === "bytes" ? new TextDecoder().decode(key.value) : ""));
    const found = [...scan.found, ...names];
    if (numberOf(cursor) !== 0) return void this.#paused.push({ ...scan, cursor: numberOf(cursor), found });
    check(found.toSorted().join() === keys.join(), "scan", () => `a scan of ${keys.length} keys found ${found.join()}`);
    if (effects.get("shards merged") > scan.merges) effects.count("scanned across a merge");
  }
}
