/** The operation that publishes a message (docs/design/interfaces.md#channels). */
import { codec } from "@quipu/core";
import { keyFields } from "@quipu/tables/common/codec-fields";
import { zero } from "@quipu/tables/common/outcome";
import { define, oneKey, type OperationOf } from "./kind.ts";

/**
 * PUBLISH, SPUBLISH: 0, because replicas have different subscribers.
 *
 * `key` is the channel. It decides the shard, the order and the rights as a key does, but no key is changed.
 */
const publish = define("publish", {
  ...keyFields,
  /** See {@link Publication.isSharded}. */
  isSharded: codec.flag,
  message: codec.bytes,
}).writes({
  opcode: 126,
  on: "nothing",
  keys: oneKey,
  growsOnly: () => true,
  apply({ context, index }, { isSharded, key, message }) {
    context.publications.push({
      isSharded,
      channel: new Uint8Array(key),
      message: new Uint8Array(message),
      index,
    });
    return zero;
  },
});

export type Publish = OperationOf<typeof publish>;

export const channelKinds = [publish];
