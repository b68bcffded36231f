/**
 * Clients scan keys that never change, a page at a turn and each page at another node. So their cursors cross splits,
 * merges and moves. Every scan must return each key once. They also count and list those keys inside a MULTI, and flush
 * another database inside one.
 */
import { QuipuError } from "@quipu/core";
import type { Operation, OutcomeValue } from "@quipu/state";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import { isRetriable } from "./asker.ts";
import { itemsOf, type MixedWorkload, numberOf, transaction, type WorkloadOptions } from "./workload.ts";

/** No other workload uses these databases. */
const database = 9;
const flushedDatabase = 10;
const keys = Array.from({ length: 12 }, (_, number) => `scanned ${number}`).sort();
const scansAtOnce = 4;
/** Faults let few flushes through, so some follow the healing. */
const lastFlushes = 3;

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
  #multis = 0;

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
    if (random.chance(1, 4)) return this.#writeAndFlush();
    const [scan] = this.#paused.splice(random.below(scansAtOnce), 1);
    return this.#nextPage(scan ?? { cursor: 0, found: [], merges: effects.get("shards merged") });
  }

  async finish(): Promise<void> {
    for (let turn = 0; turn < lastFlushes; turn++) await this.#writeAndFlush();
    while (this.#paused.length > 0) await Promise.all(this.#paused.splice(0).map((scan) => this.#nextPage(scan)));
  }

  /** Creates two keys between reads of whole databases. Then flushes them, and they must be gone from every shard. */
  async #writeAndFlush(): Promise<void> {
    const { asker, random, effects } = this.#options;
    const number = this.#multis++;
    const created = [`flushed ${number}`, `${number} flushed`];
    const additions = created.map(
      (key) => ({ type: "add", database: flushedDatabase, key: bytesOf(key), delta: 1 }) as const,
    );
    const isOverShards = asker.isOverShards(transaction("each", additions));
    const [size, first, second, listed, chosen] = await this.#multi([
      { type: "databaseSize", database },
      ...additions,
      { type: "keys", database, pattern: bytesOf("*") },
      { type: "randomKey", database, choice: random.uint32() },
    ]);
    expectReply("DBSIZE", size, (reply) => numberOf(reply) === keys.length);
    for (const sum of [first, second]) expectReply("INCR", sum, (reply) => numberOf(reply) === 1);
    expectReply("KEYS", listed, (reply) => namesIn(reply).toSorted().join() === keys.join());
    expectReply("RANDOMKEY", chosen, (reply) => keys.includes(nameIn(reply)));
    if (first === undefined || second === undefined) return;
    if (isOverShards && listed !== undefined) effects.count("keys listed in a MULTI");
    const list = { type: "keys", database: flushedDatabase, pattern: bytesOf("*") } as const;
    const [flushed, left] = await this.#multi([{ type: "flush", database: flushedDatabase }, list]);
    if (flushed === undefined) return;
    const isGone = (reply: OutcomeValue): boolean => !namesIn(reply).some((name) => created.includes(name));
    expectReply("KEYS after FLUSHDB", left, isGone);
    const later = await asker.read(list);
    if (later instanceof QuipuError) return;
    expectReply("a later KEYS", later, isGone);
    if (isOverShards) effects.count("database flushed in a MULTI");
  }

  /** Sends a MULTI once. Returns the replies of its commands, without those that faults have made fail. */
  async #multi(operations: readonly Operation[]): Promise<readonly (OutcomeValue | undefined)[]> {
    const answer = await this.#options.asker.ask(transaction("each", operations));
    if (answer instanceof QuipuError || isRetriable(answer)) return [];
    expectReply("EXEC", answer, (reply) => itemsOf(reply).length === operations.length);
    return itemsOf(answer).map((reply) => (reply.type === "error" ? undefined : reply));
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
    const found = [...scan.found, ...namesIn(page)];
    if (numberOf(cursor) !== 0) return void this.#paused.push({ ...scan, cursor: numberOf(cursor), found });
    check(found.toSorted().join() === keys.join(), "scan", () => `a scan of ${keys.length} keys found ${found.join()}`);
    if (effects.get("shards merged") > scan.merges) effects.count("scanned across a merge");
  }
}

function expectReply(
  command: string,
  reply: OutcomeValue | undefined,
  isRight: (reply: OutcomeValue) => boolean,
): void {
  if (reply !== undefined) check(isRight(reply), "reply-differs", () => `${command} answered ${outcomeText(reply)}`);
}

function namesIn(list: OutcomeValue): readonly string[] {
  return itemsOf(list).map(nameIn);
}

function nameIn(key: OutcomeValue): string {
  return key.type === "bytes" ? new TextDecoder().decode(key.value) : "";
}
