/** Implements `quipu start --archive`: connects the archive of a node to its runtime and its HTTP port. */
import { type BackupSource, NodeArchive, type NodeArchiveOptions } from "@quipu/backup";
import type { ArchiveStatus } from "@quipu/cluster";
import { Controller } from "@quipu/shard";
import { RemoteSource } from "../backup/remote-source.ts";
import type { Configuration } from "../config/settings.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";

/** The interval at which a standby checks whether it has been promoted. */
const checkIntervalMs = 1_000;

/** Starts archiving as soon as the runtime has logs of its own. A standby has none until it is promoted. */
export class ServerArchive {
  #archive: NodeArchive | undefined;
  readonly #waiting: Controller | undefined;

  /** Create it as soon as the runtime serves, because the next checkpoint may trim the log. */
  constructor(runtime: NodeRuntime, options: Omit<NodeArchiveOptions, "source" | "node" | "isLeading">) {
    const reconcile = (): void => {
      const { backup: source } = runtime;
      if (source === undefined) return;
      const { node } = runtime.status();
      this.#archive = new NodeArchive({ ...options, source, node, isLeading: () => runtime.leads(0) });
      void this.#waiting?.close();
    };
    reconcile();
    if (this.#archive !== undefined) return;
    const context = { clock: options.place.clock, monitor: options.monitor };
    this.#waiting = new Controller(context, { name: "archive", intervalMs: checkIntervalMs, reconcile });
  }

  get lagMs(): number {
    return this.#archive?.lagMs ?? 0;
  }

  get gaps(): number {
    return this.#archive?.gaps ?? 0;
  }

  /** The status of the archive. Undefined while the runtime has no logs of its own. */
  get status(): ArchiveStatus | undefined {
    if (this.#archive === undefined) return undefined;
    const { point, ageMs } = this.#archive.point;
    return {
      lagMs: Math.round(this.lagMs),
      restorableUntilMs: point?.restorableMs ?? null,
      lastBackupMs: point?.lastBackupMs ?? null,
      readAgoMs: ageMs === undefined ? null : Math.round(ageMs),
      problem: this.#archive.problem ?? null,
    };
  }

  /** True if the first read of the archive failed because no credentials were found. */
  async lacksCredentials(): Promise<boolean> {
    const error = await this.#archive?.point.first;
    return error instanceof Error && error.cause instanceof Error && error.cause.name === "CredentialsProviderError";
  }

  async archiveNow(): Promise<void> {
    await this.#archive?.archiveNow();
  }

  async close(): Promise<void> {
    await this.#waiting?.close();
    await this.#archive?.close();
  }
}

/**
 * Returns a source for all shards of the cluster. It goes through this node's HTTP port, since the node knows where
 * each shard is.
 */
export function wholeCluster({ bind, tls, adminSecrets }: Configuration, httpPort: number): BackupSource {
  const host = bind === "0.0.0.0" ? "127.0.0.1" : bind === "::" ? "[::1]" : bind.includes(":") ? `[${bind}]` : bind;
  const endpoint = `${tls === undefined ? "http" : "https"}://${host}:${httpPort}`;
  return new RemoteSource([endpoint], { QUIPU_TOKEN: process.env["QUIPU_TOKEN"] ?? adminSecrets[0] });
}
