/**
 * The commands that merge a shard, the source, into another one, the target (docs/design/sharding.md#merges). Each is
 * alone in its record. The entries of the source travel in them, so the log of the target needs nothing else.
 */
import { type Codec, codec } from "@quipu/core";
import type { ShardMerge } from "@quipu/routing";
import { databaseCount } from "./codec-fields.ts";
import { slotSetCodec } from "./split-command.ts";

/** The fields of the source without which its retained entries cannot be read. */
export interface EntryOrigin {
  readonly postponedMs: number;
  readonly flushes: readonly number[];
}

const { flag, varint } = codec;

export const shardMergeCodec: Codec<ShardMerge> = codec.struct<ShardMerge>({
  id: varint,
  source: varint,
  sourceEpoch: varint,
  sourceSlots: slotSetCodec,
  target: varint,
  targetEpoch: varint,
  targetSlots: slotSetCodec,
  base: varint,
});

const stepCodec = codec.union("type", {
  /** To the target: ends any earlier attempt, and removes a slice of what that has imported. */
  begin: [1, { attempt: varint }],
  /** To the target: the next entries of the source (store-entry.ts). The last step gives the target their slots. */
  import: [
    2,
    {
      attempt: varint,
      /** Counts the steps of the attempt, from 1. */
      number: varint,
      /** The log time of the source. That of the target is not earlier afterwards, so backups can cut both at one time. */
      timeMs: varint,
      postponedMs: varint,
      flushes: codec.list(varint, databaseCount),
      /** False once the merge cannot be cancelled, so that the target must take the entries even if it is short of room. */
      mayRefuse: flag,
      isLast: flag,
      /** May begin and end within an entry, because some entries are longer than a record may be. */
      entries: codec.bytes,
    },
  ],
  /** To the target: like `begin`, but no attempt follows. */
  cancel: [3, {}],
  /**
   * To the source: it changes no more, for good; or it drains first, if it has open transactions. `flushes` is the number
   * of its flushes that the copy knows of, and `rulesVersion` the version that the target has.
   */
  freeze: [4, { flushes: varint, rulesVersion: varint }],
  /** To the target: the source has this version of the rules. The step is done when the target has the same (M10). */
  rules: [5, { version: varint }],
});

export type MergeStep = codec.ValueOf<typeof stepCodec>;
export type ImportStep = Extract<MergeStep, { readonly type: "import" }>;

/** The fields after the opcode. */
export const mergeCodec = codec.struct({ type: codec.constant("merge"), merge: shardMergeCodec, step: stepCodec });

export type MergeCommand = codec.ValueOf<typeof mergeCodec>;
