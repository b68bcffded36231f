/**
 * An archive of many additions, as a busy server with one shard writes it, but without the server: for benchmarks of
 * histories.
 */
import { ArchiveFiles, ChunkBuilder } from "@quipu/backup";
import { lsn } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { DirectoryStore } from "@quipu/platform/blobs/directory-store";
import { RecordBuilder } from "@quipu/state";
import { locationOf } from "quipudb/backup/location";

export interface GeneratedArchive {
  readonly additions: number;
  /** This key is in each record. */
  readonly hotKey: string;
  /** This key is changed `rareChanges` times, at even intervals. */
  readonly rareKey: string;
  readonly rareChanges: number;
}

const otherKeys = 1_000_000;
const additionsPerRecord = 250;
/** The records of one piece: five seconds of a server with 20,000 additions per second. */
const recordsPerPiece = 400;
const pieceMs = 5_000;
/** The step from one key to the next: 0.618 of all keys. Consecutive keys are far apart, and all come equally often. */
const keyStep = 618_033;

/**
 * Writes an archive to `directory`, and returns its size in bytes. `archive.additions` must be a multiple of 100,000.
 */
export async function generateArchive(directory: string, archive: GeneratedArchive): Promise<number> {
  let bytes = 0;
  const store = new DirectoryStore(directory);
  const blobs: BlobStore = {
    put: (name, content) => {
      bytes += content.length;
      return store.put(name, content);
    },
    get: (name) => store.get(name),
    remove: (name) => store.remove(name),
    list: (prefix) => store.list(prefix),
  };
  const files = new ArchiveFiles({ ...locationOf(blobs), cluster: "a1" });
  const sink = files.sink(1);
  const { additions, hotKey, rareKey, rareChanges } = archive;
  const names = Buffer.from(Array.from({ length: otherKeys }, (_, key) => nameOf(key)).join(""));
  const length = names.length / otherKeys;
  const [hot, rare] = [Buffer.from(hotKey), Buffer.from(rareKey)];
  const builder = new RecordBuilder();
  const records = additions / additionsPerRecord;
  const recordsPerRareChange = Math.floor(records / rareChanges);
  // The archive ends at the current time.
  const firstMs = Date.now() - (records / recordsPerPiece) * pieceMs;
  let key = 0;
  for (let after = 0; after < records; after += recordsPerPiece) {
    const chunks: Uint8Array[] = [];
    const chunk = new ChunkBuilder();
    for (let number = after + 1; number <= after + recordsPerPiece; number++) {
      builder.add(0, hot, 0, hot.length, 1);
      const isRare = number % recordsPerRareChange === 0;
      if (isRare) builder.add(0, rare, 0, rare.length, 1);
      for (let count = isRare ? 2 : 1; count < additionsPerRecord; count++) {
        key = (key + keyStep) % otherKeys;
        builder.add(0, names, key * length, (key + 1) * length, 1);
      }
      const stampMs = Math.floor(firstMs + (number * pieceMs) / recordsPerPiece);
      chunk.record(lsn(number), builder.finish({ node: 1, incarnation: 1, number }, stampMs));
      if (chunk.isFull) chunks.push(chunk.take());
    }
    if (!chunk.isEmpty) chunks.push(chunk.take());
    await sink.write(0, { after, end: after + recordsPerPiece }, chunks);
  }
  return bytes;
}

function nameOf(key: number): string {
  return `visits:${String(key).padStart(7, "0")}`;
}
