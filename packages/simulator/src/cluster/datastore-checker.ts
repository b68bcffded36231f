/**
 * Follows every write to the datastore of a cluster. Checks the invariants of the topology after each change of the
 * metadata, and after each change or deletion that the datastore alone can still rebuild the metadata and every shard.
 */
import { type TopologyState, topologyIn, violationsOf } from "@quipu/cluster";
import { ByteReader } from "@quipu/core";
import { isMetadataLog } from "@quipu/log";
import type { Effects } from "../effects.ts";
import type { ModelEnsemble } from "../external/model-service.ts";
import { check } from "../failure.ts";
import type { RecordHistory } from "../model/record-history.ts";
import { indexIn, logOf } from "./chain-checker.ts";
import type { ChainCheckers } from "./chain-checkers.ts";

export interface DatastoreCheckerOptions {
  readonly chains: ChainCheckers;
  readonly histories: readonly RecordHistory[];
  readonly effects: Effects;
}

interface Manifest {
  readonly position: number;
  readonly chunkBytes: number;
  readonly parts: readonly { readonly upload: number; readonly offset: number; readonly bytes: number }[];
}

/** The magic number, the checksum and the id of a batch. */
const batchHeaderBytes = 24;

export class DatastoreChecker {
  /** The topology as of the last record in the metadata log. */
  readonly topology: TopologyState;
  readonly #options: DatastoreCheckerOptions;
  /** All records that each log ever had, by the name of the log. */
  readonly #records = new Map<string, Uint8Array[]>();
  #metadataCheckpoint = { position: 0, chunks: 0 };

  constructor(options: DatastoreCheckerOptions) {
    this.#options = options;
    const { registers } = options.chains.metadata;
    const read = registers.get.bind(registers);
    this.topology = topologyIn(read, () => [], true);
  }

  /** The work on shards that has begun and not ended. */
  get work(): Record<"isSplitting" | "isTied" | "isMerging" | "isMergeCertain" | "isUploading", boolean> {
    const { map, datastore } = this.topology;
    const { shards = [], splits = [], merges = [] } = map ?? {};
    const published = shards.map((shard) => datastore?.publishedOf(shard));
    return {
      isSplitting: splits.length > 0,
      isTied: published.some((each) => each?.child !== undefined),
      isMerging: merges.length > 0,
      isMergeCertain: merges.some(({ phase }) => phase === "certain"),
      isUploading: published.some((each) => each?.uploader !== undefined),
    };
  }

  /** Returns a record that a log has or had. `index` counts from 1. */
  recordOf(log: string, index: number): Uint8Array | undefined {
    return this.#records.get(log)?.[index - 1];
  }

  /** Takes a batch that the datastore has appended. Returns true if it is one of the metadata. */
  appended(log: string, batch: Uint8Array): boolean {
    const reader = new ByteReader();
    reader.reset(batch.subarray(batchHeaderBytes));
    const [, first, count] = [reader.varint(), reader.varint(), reader.varint()];
    const lengths = Array.from({ length: count }, () => reader.varint());
    let at = batchHeaderBytes + reader.position;
    const records = lengths.map((length) => batch.slice(at, (at += length)));
    const known = this.#records.get(log) ?? [];
    this.#records.set(log, known);
    known.splice(first - 1, Infinity, ...records);
    if (!isMetadataLog(log)) return false;
    for (const record of records) {
      this.#options.chains.metadata.apply(record);
      const violations = violationsOf(this.topology);
      check(violations.length === 0, "placement", () => violations.join("; "));
    }
    return true;
  }

  /** Takes a changed register of the datastore itself. */
  stored(key: string, value: Uint8Array): void {
    if (key === "metadata") this.#metadataCheckpoint = jsonOf(value);
  }

  /** Checks that a new node would find everything in `datastore`, from whichever published checkpoint it starts. */
  checkComplete(datastore: ModelEnsemble): void {
    const { position, chunks } = this.#metadataCheckpoint;
    for (let chunk = 0; chunk < chunks; chunk++) blobOf(datastore, `metadata/${position}/${chunk}`);
    for (const log of this.#records.keys()) if (isMetadataLog(log)) checkLog(datastore, log, position + 1);
    for (const shard of this.topology.map?.shards ?? []) this.#checkShard(datastore, shard);
  }

  #checkShard(datastore: ModelEnsemble, shard: number): void {
    const { chains, histories, effects } = this.#options;
    const positionsOf = (each: number): readonly number[] =>
      this.topology.datastore?.publishedOf(each).checkpoints.map(({ upload }) => {
        return checkCheckpoint(datastore, each, upload).position;
      }) ?? [];
    const [older] = positionsOf(shard);
    const parent = this.topology.map?.originOf(shard)?.shard;
    if (older === undefined && parent !== undefined) {
      const isBefore = (position: number): boolean =>
        histories[parent]?.childrenUpTo(position).includes(shard) !== true;
      const hasParent = this.topology.map?.shards.includes(parent) === true && positionsOf(parent).every(isBefore);
      check(
        hasParent,
        "trimmed-too-far",
        () => `shard ${shard} has no checkpoint, and ${parent} none before the split`,
      );
    }
    const { damagedUpTo = Infinity } = this.topology.datastore?.publishedOf(shard) ?? {};
    if (positionsOf(shard).some((position) => position >= damagedUpTo)) effects.countOnce("damaged batch repaired");
    const chain = chains.of(shard);
    for (const segment of chain.segments) {
      const [log, needed] = [logOf(segment), Math.max(1, indexIn(segment, older ?? 0) + 1)];
      if (datastore.logs.get(log)?.head().trimmedUpTo) effects.countOnce("log trimmed in the datastore");
      if (segment.end !== undefined && this.recordOf(log, needed) === undefined) continue;
      check(chain.names(log), "trimmed-too-far", () => `shard ${shard} needs ${log} after ${older}: ${chain.text}`);
      checkLog(datastore, log, needed);
    }
  }
}

function checkLog({ logs }: ModelEnsemble, log: string, needed: number): void {
  const upTo = logs.get(log)?.head().trimmedUpTo ?? Infinity;
  check(upTo < needed, "trimmed-too-far", () => `log ${log} is trimmed to ${upTo}, and is needed from ${needed} on`);
}

/** Checks that all blobs of a checkpoint are there, and returns its manifest. */
function checkCheckpoint(datastore: ModelEnsemble, shard: number, upload: number): Manifest {
  const manifest: Manifest = jsonOf(blobOf(datastore, `shard/${shard}/${upload}/manifest`));
  const { chunkBytes, parts } = manifest;
  for (const { upload: of, offset, bytes } of parts) {
    for (let chunk = Math.floor(offset / chunkBytes); chunk * chunkBytes < offset + bytes; chunk++)
      blobOf(datastore, `shard/${shard}/${of}/${String(chunk).padStart(6, "0")}`);
  }
  return manifest;
}

function blobOf({ blobs }: ModelEnsemble, name: string): Uint8Array {
  const blob = blobs.get(name);
  check(blob !== undefined, "durable-lost", () => `a published checkpoint needs the blob ${name}, which is not there`);
  return blob;
}

function jsonOf(bytes: Uint8Array): never {
  return JSON.parse(new TextDecoder().decode(bytes)) as never;
}
