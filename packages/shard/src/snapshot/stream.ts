/**
 * A snapshot on its way to another node or into a datastore: `u32 length | manifest | the files, one after another`. The
 * files are those of a checkpoint, as they are on the disk. The manifest names them by their hashes, so its checksum
 * identifies the whole snapshot.
 */
import { crc32 } from "node:zlib";
import { ByteWriter, lsn, type Lsn, QuipuError, Serial } from "@quipu/core";
import {
  bytesOf,
  type Checkpoint,
  checkpointOf,
  decodeManifest,
  encodeManifest,
  filesOf,
  type IncomingFile,
  type Pins,
  type StateFile,
  type StateStore,
} from "@quipu/store";

export const lengthBytes = 4;
/** The manifest of ten thousand files is shorter. */
const manifestBytesMax = 4 * 1024 * 1024;

/** Identifies a snapshot. */
export interface SnapshotIdentity {
  readonly position: Lsn;
  readonly totalBytes: number;
  /** CRC-32 of the manifest. */
  readonly checksum: number;
}

export function isSameSnapshot(left: SnapshotIdentity, right: SnapshotIdentity): boolean {
  return left.position === right.position && left.totalBytes === right.totalBytes && left.checksum === right.checksum;
}

/** A snapshot that can be read in any order. */
export interface SnapshotBytes extends SnapshotIdentity {
  /** The files with which the snapshot ends. */
  readonly files: readonly StateFile[];
  /** Returns `length` bytes from `offset` on; fewer only at the end. Rejects if a file cannot be read. */
  read(offset: number, length: number): Promise<Uint8Array>;
  /** Checks these files, or all, which `read` does not. Rejects with STORE_CORRUPT. */
  verify(files?: readonly StateFile[]): Promise<void>;
  /** Must be called when the snapshot is no longer needed. */
  close(): void;
}

/** Returns the snapshot of a checkpoint whose files are pinned until `release` is called. */
export function snapshotOf(
  store: Pick<StateStore, "chunksOf" | "verify">,
  checkpoint: Checkpoint,
  release: () => void,
): SnapshotBytes {
  const manifest = encodeManifest(checkpointOf(checkpoint));
  const head = new ByteWriter();
  head.u32(manifest.length);
  head.raw(manifest);
  const all = filesOf(checkpoint);
  const read = async (offset: number, length: number): Promise<Uint8Array> => {
    const pieces: Uint8Array[] = offset < head.length ? [head.bytes().subarray(offset, offset + length)] : [];
    let start = head.length;
    for (const file of all) {
      const from = Math.max(0, offset - start);
      const to = Math.min(file.bytes, offset + length - start);
      if (from < to) for await (const piece of store.chunksOf(file, from, to)) pieces.push(piece);
      start += file.bytes;
    }
    return pieces.length === 1 ? (pieces[0] as Uint8Array) : new Uint8Array(Buffer.concat(pieces));
  };
  return {
    position: lsn(checkpoint.position),
    totalBytes: head.length + bytesOf(all),
    checksum: crc32(manifest),
    read,
    files: all,
    verify: async (files = all) => {
      for (const file of files) await store.verify(file);
    },
    close: release,
  };
}

/** The destination of one snapshot. */
export interface SnapshotSink {
  /**
   * Takes the bytes at `offset`, which must not be above the last result. Resolves to the offset of the first byte that
   * is still needed. That may be far ahead, if the store has the next files already. Rejects with STORE_CORRUPT if the
   * bytes are damaged.
   */
  write(offset: number, bytes: Uint8Array): Promise<number>;
}

/**
 * Writes the files of received snapshots to the store. Complete files stay until {@link SnapshotReceiver.clear}, so a
 * transfer that has to start again with a newer snapshot gets only the files that are new.
 */
export class SnapshotReceiver {
  readonly #store: StateStore;
  readonly #serial = new Serial();
  #pins: Pins;
  #newest: SnapshotSink | undefined;
  #incoming: IncomingFile | undefined;
  /**
   * The files that were compared with their names. To read gigabytes again for each newer snapshot would take longer
   * than the sender keeps that snapshot and its log.
   */
  readonly #verified = new Set<string>();
  /** The checkpoint of the newest snapshot, once all its files are in the store. */
  received: Checkpoint | undefined;

  constructor(store: StateStore) {
    this.#store = store;
    this.#pins = store.pin();
  }

  /** Returns the sink for a new snapshot. Earlier sinks reject from now on. */
  begin(snapshot: SnapshotIdentity): SnapshotSink {
    const steps = this.#receive(snapshot);
    let wanted: Wanted | undefined;
    const write = async (offset: number, bytes: Uint8Array): Promise<number> => {
      if (this.#newest !== sink) throw new QuipuError("OVERLOADED", "this snapshot is no longer needed");
      wanted ??= (await steps.next()).value;
      while (wanted.from < wanted.to && wanted.from < offset + bytes.length) {
        wanted = (await steps.next(bytes.subarray(wanted.from - offset, wanted.to - offset))).value;
      }
      return wanted.from;
    };
    const sink: SnapshotSink = { write: (offset, bytes) => this.#serial.run(() => write(offset, bytes)) };
    this.#newest = sink;
    return sink;
  }

  /** Ends the transfer, and deletes the received files that no manifest names. */
  clear(): Promise<void> {
    this.#newest = undefined;
    return this.#serial.run(async () => {
      await this.#abandonFile();
      this.#pins.release();
    });
  }

  /** Makes later snapshots check the files that the store has, because one of them may be damaged. */
  distrustFiles(): void {
    this.#verified.clear();
  }

  /** Yields the range that it wants next, and gets the first bytes of it. */
  async *#receive({ totalBytes, checksum }: SnapshotIdentity): AsyncGenerator<Wanted, Wanted, Uint8Array> {
    this.received = undefined;
    await this.#abandonFile();
    const head = new ByteWriter();
    const headBytes = (): number =>
      lengthBytes + (head.length < lengthBytes ? 0 : Buffer.from(head.buffer.buffer).readUInt32LE());
    while (head.length < headBytes()) {
      if (headBytes() > Math.min(totalBytes, manifestBytesMax)) throw damaged("its manifest is too long");
      head.raw(yield { from: head.length, to: headBytes() });
    }
    if (crc32(head.bytes(lengthBytes)) !== checksum) throw damaged("its manifest fails its checksum");
    const checkpoint = decodeManifest(head.bytes(lengthBytes), "the manifest of a snapshot");
    const all = filesOf(checkpoint);
    if (head.length + bytesOf(all) !== totalBytes) throw damaged("its files have the wrong size");
    const earlier = this.#pins;
    this.#pins = this.#store.pin(all);
    earlier.release();
    let start = head.length;
    for (const file of all) {
      if (!this.#verified.has(file.name) || !this.#store.hasFile(file)) yield* this.#receiveFile(file, start);
      this.#verified.add(file.name);
      start += file.bytes;
    }
    this.received = checkpointOf(checkpoint);
    return { from: totalBytes, to: totalBytes };
  }

  async *#receiveFile(file: StateFile, start: number): AsyncGenerator<Wanted, void, Uint8Array> {
    const incoming = await this.#store.receive(file, this.#pins);
    if (incoming === undefined) return;
    this.#incoming = incoming;
    for (let from = start; from < start + file.bytes;) {
      const bytes = yield { from, to: start + file.bytes };
      await incoming.append(bytes);
      from += bytes.length;
    }
    this.#incoming = undefined;
    await incoming.finish();
  }

  async #abandonFile(): Promise<void> {
    await this.#incoming?.abandon();
    this.#incoming = undefined;
  }
}

interface Wanted {
  readonly from: number;
  readonly to: number;
}

function damaged(what: string): QuipuError {
  return new QuipuError("STORE_CORRUPT", `a received snapshot is damaged: ${what}`);
}
