/** Starts what a server runs for the copies of its cluster: the archive, and the watch for a promoted standby. */
import { NodeArchive, type NodeBackupSource, PromotionWatch } from "@quipu/backup";
import { invariant } from "@quipu/core";
import type { RequestHandler, WriteGate } from "@quipu/shard";
import type { IncarnationOptions } from "./node-under-test.ts";

export interface CopiedNode {
  readonly backup: NodeBackupSource | undefined;
  readonly clientHandler: RequestHandler | undefined;
}

export class NodeCopies {
  /** Undefined in runs without a standby. */
  readonly promotion: PromotionWatch | undefined;
  readonly #archive: NodeArchive | undefined;
  readonly #stopWatch: (() => Promise<void>) | undefined;

  /** `isLeading` tells whether the node leads the first shard. */
  constructor(options: IncarnationOptions, served: CopiedNode, gate: WriteGate, isLeading: () => boolean) {
    const { archive, clock, swarm, failpoints } = options;
    const { backup: source, clientHandler: first } = served;
    invariant(source !== undefined && first !== undefined, "a node that does not serve starts its archive");
    const node = {
      backup: source,
      get handler(): RequestHandler {
        return served.clientHandler ?? first;
      },
    };
    this.promotion = swarm.isFollowed ? new PromotionWatch({ node, gate, clock }) : undefined;
    this.#stopWatch = this.promotion?.follow();
    const endMs = (): number => this.promotion?.lastChangeMs ?? Infinity;
    this.#archive = archive && new NodeArchive({ ...archive, source, isLeading, endMs, failpoint: failpoints.cluster });
  }

  async close(): Promise<void> {
    await this.#stopWatch?.();
    await this.#archive?.close();
  }
}
