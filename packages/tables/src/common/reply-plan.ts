/**
 * The plan by which the outcomes of a transaction over shards become its reply. For example, an MGET over three shards
 * is one operation for each key, and its reply is one list.
 */
import { type Codec, codec } from "@quipu/core";
import { listOf } from "./codec-fields.ts";
import type { OutcomeValue } from "./outcome.ts";

/** The way in which the outcomes of a command's operations become its reply. */
export type Combination =
  /** The first outcome. Only Q.EXTEND has more than one. */
  | { readonly type: "same" }
  /** DEL, EXISTS, Q.RELEASE. */
  | { readonly type: "sum"; readonly isWrite: boolean }
  /** MGET, Q.AVAILABLE: each outcome is a list, and the reply is their concatenation. */
  | { readonly type: "lists" }
  /** Q.HOLD: `indexes` has, for each outcome, the indexes of its amounts in the reply. */
  | { readonly type: "hold"; readonly indexes: readonly (readonly number[])[] }
  /** A script. Only the coordinator that has run it has `reply`; for the shards, it is in the first outcome. */
  | { readonly type: "script"; readonly reply: OutcomeValue | undefined }
  /** Q.SETTLE. */
  | { readonly type: "settle" }
  /** MSET. */
  | { readonly type: "set" }
  /** MSETNX: outcomes of SETs; none if one of the keys exists. */
  | { readonly type: "setIfNone" }
  /** RENAME: outcomes of the deletion and the new entry; none if the rename is not possible. */
  | { readonly type: "rename"; readonly ifAbsent: boolean };

/** A command's reply is made of `count` outcomes from `index` on, of which the first `probes` are those of probes. */
export type CommandPlan = Combination & { readonly index: number; readonly probes: number; readonly count: number };

export interface ReplyPlan {
  /** In the order of their indexes. An outcome that none of them covers is the reply of a command as it is. */
  readonly commands: readonly CommandPlan[];
  /** If true, the reply is an array of the commands' replies. If false, there is only one command. */
  readonly isArray: boolean;
  /** True if the only command is a refusal that is no error, such as a RENAMENX whose new name is taken. */
  readonly isRefused: boolean;
}

const { flag, varint } = codec;
const range = { index: varint, probes: varint, count: varint };

export const replyPlanCodec: Codec<ReplyPlan> = codec.struct<ReplyPlan>({
  commands: listOf(
    codec.union<CommandPlan>("type", {
      same: [0, range],
      sum: [1, { ...range, isWrite: flag }],
      lists: [2, range],
      hold: [3, { ...range, indexes: listOf(listOf(varint)) }],
      script: [4, { ...range, reply: codec.constant<OutcomeValue | undefined>(undefined) }],
      settle: [5, range],
      set: [6, range],
      setIfNone: [7, range],
      rename: [8, { ...range, ifAbsent: flag }],
    }),
  ),
  isArray: flag,
  isRefused: flag,
});
