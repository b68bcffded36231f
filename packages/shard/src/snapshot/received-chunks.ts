/** Takes the chunks of one snapshot after another into the state store. */
import { QuipuError } from "@quipu/core";
import { abandonReplacement } from "../checkpoint/replacement.ts";
import { type ChunkStore, removeChunks, writeChunks } from "../checkpoint/stored-chunks.ts";

/** Where a fetcher puts the chunks of one snapshot, in order. */
export interface ChunkSink {
  /** Durable when it resolves. Rejects if another snapshot has begun since, or none is wanted any more. */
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

  /** The first write removes the chunks of the snapshot before. */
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

  /** After this, the store belongs to others: nothing more is written. */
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
