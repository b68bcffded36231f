/**
 * Tells the operator about a datastore that answers reads but refuses writes, whatever the cause: it is full or read-only,
 * or a right is missing. Clients may give up, so after a refusal the node keeps trying a write of its own.
 */
import { writeWatchName } from "@quipu/core";
import { Controller, type ControllerContext } from "@quipu/shard";
import type { DatastoreMetadata } from "./datastore-metadata.ts";

/** Well below the time without a failure after which a controller counts as working. */
const probeIntervalMs = 5_000;

export class WriteWatch {
  #loop: Controller | undefined;
  #isRefused = false;

  start(context: ControllerContext, metadata: DatastoreMetadata): void {
    const reconcile = async (): Promise<void> => {
      if (!this.#isRefused) return;
      await metadata.commit({ versions: new Map(), values: new Map() });
      this.#isRefused = false;
    };
    this.#loop = new Controller(context, { name: writeWatchName, intervalMs: probeIntervalMs, reconcile });
  }

  readonly onRefusal = ({ message }: Error): void => {
    this.#isRefused = true;
    this.#loop?.alarm(message);
  };

  close(): void {
    void this.#loop?.close();
  }
}
