/** Writes the chunks of received snapshots to the state store, one snapshot after another. */
import { QuipuError } from "@quipu/core";
import { abandonReplacement } from "../checkpoint/replacement.ts";
import { type ChunkStore, removeChunks, writeChunks } from "../checkpoint/state-keys.ts";

/** The destination of the chunks of one snapshot, which a fetcher writes in order. */
export interface ChunkSink {
  /**
   * Writes chunks, numbered from `first`; durable when it resolves. Rejects if another snapshot has begun since, or
   * after `close`.
   */
  write(first: number, chunks: readonly Uint8Array[]): Promise<void>;
}

export class ReceivedChunks {
  readonly #store: ChunkStore;
  #newest: ChunkSink | undefined;
  /** Resolves when the last operation has ended, so that a late write never follows the removal of its snapshot. */
  #last: Promise<unknown> = Promise.resolve();

  constructor(store: ChunkStore) {
    this.#store = store;
  }

  /** Returns the sink for a new snapshot. Its first write removes the chunks of the previous one. */
  begin(): ChunkSink {
    let hasCleared = false;
    const sink: ChunkSink = {
      write: (first, chunks) =>
        this.#inOrder(async () => {
          if (this.#newest !== sink)
            throw new QuipuError("OVERLOADED", "the chunks of this snapshot are not needed any more");
          if (!hasCleared) {
            await abandonReplacement(this.#store);
            await removeChunks(this.#store);
          }
          hasCleared = true;
          await writeChunks(this.#store, first, chunks);
        }),
    };
    this.#newest = sink;
    return sink;
  }

  /** Stops writing, and waits for the write in progress. Afterwards other code may use the store. */
  async close(): Promise<void> {
    this.#newest = undefined;
    await this.#last;
  }

  #inOrder<Result>(action: () => Promise<Result>): Promise<Result> {
    const result = this.#last.then(action);
    this.#last = result.catch(() => undefined);
    return result;
  }
}
