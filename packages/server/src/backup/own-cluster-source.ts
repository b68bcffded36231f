/**
 * The source from which a server backs up its own cluster. It reads its own shards locally, and the rest from other
 * nodes.
 */
import type { BackupSource, Chunks, NodeBackupSource, OpenedState } from "@quipu/backup";
import type { Configuration } from "../config/settings.ts";
import { RemoteSource } from "./remote-source.ts";

/**
 * Returns a source for all shards of the cluster. It goes through this node's HTTP port, since the node knows where
 * each shard is.
 */
export function wholeCluster({ bind, tls, adminSecrets }: Configuration, httpPort: number): BackupSource {
  const host = bind === "0.0.0.0" ? "127.0.0.1" : bind === "::" ? "[::1]" : bind.includes(":") ? `[${bind}]` : bind;
  const endpoint = `${tls === undefined ? "http" : "https"}://${host}:${httpPort}`;
  return new RemoteSource([endpoint], { QUIPU_TOKEN: process.env["QUIPU_TOKEN"] ?? adminSecrets[0] });
}

export class OwnClusterSource implements BackupSource {
  readonly #node: NodeBackupSource;
  readonly #others: BackupSource;

  constructor(node: NodeBackupSource, others: BackupSource) {
    this.#node = node;
    this.#others = others;
  }

  cluster(): ReturnType<BackupSource["cluster"]> {
    return this.#node.cluster();
  }

  openState(shard: number): Promise<OpenedState> {
    return this.#sourceOf(shard).openState(shard);
  }

  readLog(shard: number, after: number, pastMs: number): Chunks {
    return this.#sourceOf(shard).readLog(shard, after, pastMs);
  }

  #sourceOf(shard: number): BackupSource {
    return this.#node.has(shard) ? this.#node : this.#others;
  }
}
