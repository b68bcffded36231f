/**
 * Small files that a node cannot start without, and that no other node has, are stored twice: each half of the file has a
 * copy (docs/design/storage.md#damage).
 */
import { QuipuError } from "./errors.ts";
import { DiskError, type DiskFile } from "./ports.ts";

/** A disk loses whole blocks of this size. */
const diskBlockBytes = 4096;
/** A space, so that a file of text stays readable. */
const padding = 0x20;

/** Returns the content of the file. Each copy is padded, so that the two share no block of the disk. */
export function twoCopiesOf(copy: Uint8Array): Uint8Array {
  const halfBytes = Math.ceil(copy.length / diskBlockBytes) * diskBlockBytes;
  const bytes = new Uint8Array(2 * halfBytes).fill(padding);
  for (const start of [0, halfBytes]) bytes.set(copy, start);
  return bytes;
}

export interface TwoCopies<Content> {
  /** The first intact copy, or else the reason why the first cannot be used. */
  readonly content: Content | QuipuError;
  /** The reason why one of the copies cannot be used, if there is one. */
  readonly damage: QuipuError | undefined;
}

/**
 * Reads both copies. `decode` gets each with its padding, and throws a QuipuError if it is damaged. `damaged` returns the
 * error for one that the disk cannot read.
 */
export async function readTwoCopies<Content>(
  file: DiskFile,
  decode: (bytes: Uint8Array, offset: number) => Content,
  damaged: (offset: number, what: string) => QuipuError,
): Promise<TwoCopies<Content>> {
  const halfBytes = Math.ceil((await file.size()) / 2);
  const read = async (offset: number): Promise<Content | QuipuError> => {
    try {
      const bytes = new Uint8Array(halfBytes);
      await file.read(bytes, offset);
      return decode(bytes, offset);
    } catch (error) {
      if (error instanceof QuipuError) return error;
      if (error instanceof DiskError && error.code === "EIO") return damaged(offset, "the disk cannot read it (EIO)");
      throw error;
    }
  };
  const [first, second] = [await read(0), await read(halfBytes)];
  if (first instanceof QuipuError) return { content: second instanceof QuipuError ? first : second, damage: first };
  return { content: first, damage: second instanceof QuipuError ? second : undefined };
}
