/** Shares one peer hub among the shards of a node: each shard receives only the messages with its own number. */
import type { MemberId } from "@quipu/consensus";
import type { PeerMessage } from "@quipu/protocol";
import type { ShardLink, ShardMessageType } from "../snapshot/settings.ts";

type Handler = (from: MemberId, message: PeerMessage) => void;

export class ShardLinks {
  readonly #hub: ShardLink;
  readonly #handlers: Map<string, Handler> = new Map();
  readonly #types: Set<ShardMessageType> = new Set();

  constructor(hub: ShardLink) {
    this.#hub = hub;
  }

  /** Drops the handlers of a shard that has ended. They would keep its replica and its state in memory. */
  forget(shard: number): void {
    for (const type of this.#types) this.#handlers.delete(`${type} ${shard}`);
  }

  /** The link of the shard with this number. It can also send to its own node. */
  of(shard: number): ShardLink {
    const hub = this.#hub;
    return {
      member: hub.member,
      peers: () => hub.peers(),
      near: () => hub.near(),
      send: (to, message) => {
        if (to !== hub.member) return hub.send(to, message);
        // The hub has no connection to its own node. Like any message, this one arrives after `send` has returned.
        void Promise.resolve().then(() => this.#handlers.get(`${message.type} ${shard}`)?.(to, message));
      },
      handle: (type, handler) => {
        this.#handlers.set(`${type} ${shard}`, handler as Handler);
        if (this.#types.has(type)) return;
        this.#types.add(type);
        hub.handle(type, (from, message: PeerMessage & { readonly shard: number }) => {
          this.#handlers.get(`${type} ${message.shard}`)?.(from, message);
        });
      },
    };
  }
}
