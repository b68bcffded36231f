/**
 * Estimates the memory that the data under a prefix takes. ZooKeeper reports sizes only to administrators, so this adds
 * up the sizes of the blobs, and extrapolates each log from a sample of its batches. No batch or blob is read.
 */
import { ignoring } from "@quipu/core";
import type { Client } from "./client.ts";
import { blobBuckets, decodeHead, type Layout, type LogPaths, pathsOf } from "./layout.ts";

/** Roughly what a server needs for a node apart from its value: the path, the metadata and the entries in its maps. */
const nodeBytes = 400;
/** The number of batches of a log whose size is asked for. */
const samplesMax = 32;

/** The pause between two measurements. It ends with the time or with the writes of this client, whichever comes first. */
interface Interval {
  readonly ms: number;
  readonly bytes: number;
}

export class Usage {
  /** The part of the last measurement that the logs take. */
  logBytes = 0;
  readonly #client: () => Promise<Client>;
  readonly #layout: Layout;
  readonly #interval: Interval;
  /** The sizes in the last measurement, by a key that changes with the content. Blobs are taken to keep their size. */
  #sizes: ReadonlyMap<string, number> = new Map();
  #usedBytes: number | undefined;
  #due: Interval = { ms: 0, bytes: 0 };

  constructor(client: () => Promise<Client>, layout: Layout, interval: Interval) {
    this.#client = client;
    this.#layout = layout;
    this.#interval = interval;
  }

  /** Returns the last measurement, and starts the next one if it is due. `writtenBytes` is the client's total. */
  usedBytes(writtenBytes: number): number | undefined {
    if (performance.now() >= this.#due.ms || writtenBytes >= this.#due.bytes)
      void this.#measureInBackground(writtenBytes);
    return this.#usedBytes;
  }

  async measure(): Promise<void> {
    const client = await this.#client();
    const { format, logs } = this.#layout;
    const buckets = blobBuckets(this.#layout);
    const [names = [], ...blobs] = await client.listLatest(format, [logs, ...buckets]);
    const paths = blobs.flatMap((children = [], i) => children.map((child) => `${buckets[i]}/${child}`));
    const sizes = await Promise.all([
      ...paths.map(async (path) => [path, this.#sizes.get(path) ?? (await sizeOf(client, [path]))] as const),
      ...names.map((name) => this.#measureLog(client, pathsOf(this.#layout, name))),
    ]);
    this.#sizes = new Map(sizes);
    this.#usedBytes = totalOf(sizes);
    this.logBytes = totalOf(sizes.slice(paths.length));
  }

  async #measureInBackground(writtenBytes: number): Promise<void> {
    this.#due = { ms: Infinity, bytes: Infinity };
    // The last result stays. The logs report an ensemble that is unreachable or damaged.
    await this.measure().catch(ignoring());
    this.#due = { ms: performance.now() + this.#interval.ms, bytes: writtenBytes + this.#interval.bytes };
  }

  async #measureLog(client: Client, paths: LogPaths): Promise<readonly [key: string, bytes: number]> {
    const [head, batches] = await client.readSeen([paths.head, paths.batches]);
    const nextBatch = (head && decodeHead(head.value, head.version)?.nextBatch) ?? 1;
    const count = batches?.children ?? 0;
    const key = `${paths.log} ${nextBatch} ${count}`;
    const length = Math.min(count, samplesMax);
    if (length === 0) return [key, 0];
    const sample = Array.from({ length }, (_, i) => paths.batch(nextBatch - 1 - Math.floor((i * count) / length)));
    return [key, this.#sizes.get(key) ?? ((await sizeOf(client, sample)) * count) / length];
  }
}

function totalOf(sizes: readonly (readonly [key: string, bytes: number])[]): number {
  return Math.round(sizes.reduce((sum, [, bytes]) => sum + bytes, 0));
}

async function sizeOf(client: Client, paths: readonly string[]): Promise<number> {
  const found = await client.statEach(paths);
  return found.reduce((sum, stat) => sum + (stat === undefined ? 0 : nodeBytes + stat.valueBytes), 0);
}
