/** A cell of one shard without a server: a test writes its records, at the log times that it names, and stores its backups and its archive. */
import { ChunkBuilder, stateName } from "@quipu/backup";
import { lsn } from "@quipu/core";
import { type Command, CounterMachine, RecordBuilder } from "@quipu/state";
import { vi } from "vitest";
import { ArchiveFiles } from "../src/backup/archive-files.ts";
import { BackupFiles } from "../src/backup/backup-files.ts";
import { DirectoryStore } from "../src/backup/directory-store.ts";

/** So many seconds after the cell began. */
export const secondMs = (second: number): number => Date.parse("2025-12-24T08:00:00Z") + second * 1_000;

export const add = (key: string, delta: number): Command => ({
  type: "add",
  database: 0,
  key: Buffer.from(key),
  delta,
});

export async function* chunksOf(...chunks: readonly Uint8Array[]): AsyncGenerator<Uint8Array, void> {
  yield* chunks;
}

export class WrittenCell {
  /** For what is stored from now on. */
  key: Uint8Array | undefined;
  /** By so many seconds the clock in the next records is ahead of their log time, as after a start. */
  clockAhead = 0;
  readonly #blobs: DirectoryStore;
  readonly machine: CounterMachine = new CounterMachine();

  readonly #identity: { readonly cell: string; readonly ancestors: readonly string[] };

  constructor(place: string, cell: string = "7", ancestors: readonly string[] = []) {
    this.#identity = { cell, ancestors };
    this.#blobs = new DirectoryStore(place);
  }

  /** Applies a record without archiving it. */
  apply(second: number, ...commands: readonly Command[]): Uint8Array {
    const builder = new RecordBuilder();
    for (const command of commands) builder.command(command);
    const position = lsn(this.machine.appliedLsn + 1);
    const clockMs = this.clockAhead === 0 ? 0 : secondMs(second + this.clockAhead);
    const record = builder.finish({ node: 1, incarnation: 1, number: position }, secondMs(second), undefined, clockMs);
    this.machine.apply(position, record);
    return record;
  }

  /** Applies a record, and archives it as a piece of its own. */
  async archive(second: number, ...commands: readonly Command[]): Promise<void> {
    const record = this.apply(second, ...commands);
    const end = this.machine.appliedLsn;
    const chunk = new ChunkBuilder();
    chunk.record(end, record);
    const sink = new ArchiveFiles({ blobs: this.#blobs, key: this.key, ...this.#identity }).sink(1);
    await sink.write(0, { after: end - 1, end }, [chunk.take()]);
    await sink.reaches([{ shard: 0, position: end, untilMs: secondMs(second) }]);
  }

  /** Resolves to its id. `stateHash`: for a backup that is wrong although its files are sound. */
  async backUp(stateHash: string = this.machine.stateHash()): Promise<string> {
    const { logTimeMs: cutMs, appliedLsn: position } = this.machine;
    const writer = new BackupFiles({ blobs: this.#blobs, key: this.key }).create("1.0.0", new Date(cutMs));
    const chunk = new ChunkBuilder();
    for (const { key, value } of this.machine.snapshot()) chunk.entry(key, value);
    await writer.write(stateName(0), chunksOf(chunk.take()));
    const shards = [{ shard: 0, position, stateHash }];
    await writer.finish({ ...this.#identity, cutMs, map: { epoch: 1, ranges: [[0, 0, 16_383]] }, shards });
    return writer.id;
  }
}

/** What a command writes to standard output. */
export async function printedBy(command: () => Promise<unknown>): Promise<string> {
  const written = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  try {
    await command();
    return written.mock.calls.map(([text]) => String(text)).join("");
  } finally {
    written.mockRestore();
  }
}
