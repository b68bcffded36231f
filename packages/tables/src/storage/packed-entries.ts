/**
 * A stack of entries in their stored form. As objects, the hundreds of thousands that can change during one checkpoint
 * would survive each garbage collection, and make it take tens of milliseconds.
 */
import { ByteWriter } from "@quipu/core";

/** Small enough that growing a block takes no noticeable time. */
const blockBytes = 64 * 1024;

interface Block {
  readonly writer: ByteWriter;
  /** The offset of each entry. */
  readonly starts: number[];
}

export class PackedEntries {
  #blocks: Block[] = [];

  get isEmpty(): boolean {
    return this.#blocks.length === 0;
  }

  /** Returns the writer to which the caller must append exactly one entry. */
  push(): ByteWriter {
    let block = this.#blocks.at(-1);
    if (block === undefined || block.writer.length >= blockBytes)
      this.#blocks.push((block = { writer: new ByteWriter(), starts: [] }));
    block.starts.push(block.writer.length);
    return block.writer;
  }

  /** Moves the newest entry to `out`. The stack must not be empty. */
  popTo(out: ByteWriter): void {
    const { writer, starts } = this.#blocks.at(-1) as Block;
    const start = starts.pop() as number;
    out.raw(writer.buffer, start, writer.length);
    if (start === 0) this.#blocks.pop();
    else writer.truncate(start);
  }

  clear(): void {
    this.#blocks = [];
  }
}
