/** The operation that publishes a message (docs/design/interfaces.md#channels). */
import { codec } from "@quipu/core";
import { keyFields } from "@quipu/tables/common/codec-fields";
import type { KeyName } from "@quipu/tables/common/keys";
import { zero } from "@quipu/tables/common/outcome";
import { type Kinds, oneKey, type WriteKind } from "./kind.ts";

/** `key` is the channel. It decides the shard, the order and the rights as a key does, but no key is changed. */
export interface Publish extends KeyName {
  readonly type: "publish";
  /** See {@link Publication.isSharded}. */
  readonly isSharded: boolean;
  readonly message: Uint8Array;
}

/** PUBLISH, SPUBLISH: 0, because replicas have different subscribers. */
const publish: WriteKind<Publish> = {
  opcode: 126,
  level: 1,
  mode: "write",
  on: "nothing",
  keys: oneKey,
  growsOnly: () => true,
  encoding: { ...keyFields, isSharded: codec.flag, message: codec.bytes },
  apply({ context, index }, { isSharded, key, message }) {
    context.publications.push({
      isSharded,
      channel: new Uint8Array(key),
      message: new Uint8Array(message),
      index,
    });
    return zero;
  },
};

export type ChannelKind = typeof publish;

export const channelKinds: Kinds<ChannelKind> = { publish };
