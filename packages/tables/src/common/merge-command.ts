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

export type MergeStep =
  /** To the target: ends any earlier attempt, and removes a slice of what that has imported. */
  | { readonly type: "begin"; readonly attempt: number }
  | ImportStep
  /** To the target: like `begin`, but no attempt follows. */
  | { readonly type: "cancel" }
  /** To the target: the source has this version of the rules. The step is done when the target has the same (M10). */
  | { readonly type: "rules"; readonly version: number }
  /**
   * To the source: it changes no more, for good; or it drains first, if it has open transactions. `flushes` is the number
   * of its flushes that the copy knows of, and `rulesVersion` the version that the target has.
   */
  | { readonly type: "freeze"; readonly flushes: number; readonly rulesVersion: number };

/** To the target: the next entries of the source (store-entry.ts). The last step gives the target their slots. */
export interface ImportStep extends EntryOrigin {
  readonly type: "import";
  readonly attempt: number;
  /** Counts the steps of the attempt, from 1. */
  readonly number: number;
  /** The log time of the source. That of the target is not earlier afterwards, so backups can cut both at one time. */
  readonly timeMs: number;
  /** False once the merge cannot be cancelled, so that the target must take the entries even if it is short of room. */
  readonly mayRefuse: boolean;
  readonly isLast: boolean;
  /** May begin and end within an entry, because some entries are longer than a record may be. */
  readonly entries: Uint8Array;
}

export interface MergeCommand {
  readonly type: "merge";
  readonly merge: ShardMerge;
  readonly step: MergeStep;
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

/** The fields after the opcode. */
export const mergeCodec: Codec<MergeCommand> = codec.variant<MergeCommand, "type">("type", "merge", {
  merge: shardMergeCodec,
  step: codec.union<MergeStep>("type", {
    begin: [1, { attempt: varint }],
    import: [
      2,
      {
        attempt: varint,
        number: varint,
        timeMs: varint,
        postponedMs: varint,
        flushes: codec.list(varint, databaseCount),
        mayRefuse: flag,
        isLast: flag,
        entries: codec.bytes,
      },
    ],
    cancel: [3, {}],
    freeze: [4, { flushes: varint, rulesVersion: varint }],
    rules: [5, { version: varint }],
  }),
});
