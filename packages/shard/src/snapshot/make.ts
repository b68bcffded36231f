/**
 * Creates a state snapshot from the state store, page by page, so that it blocks neither the machine nor the event
 * loop.
 */
import type { Lsn } from "@quipu/core";
import type { Checkpointer } from "../checkpoint/checkpointer.ts";
import type { SnapshotSettings } from "./settings.ts";
import type { OfferedSnapshot } from "./source.ts";
import { ViewedSnapshot } from "./viewed-snapshot.ts";

export interface MakeSnapshotOptions {
  readonly checkpointer: Pick<Checkpointer, "viewState">;
  readonly settings: Pick<SnapshotSettings, "snapshotBytesMax" | "chunkBytes">;
  /** Called as soon as the position of the snapshot is known. Returns the total size of the records applied so far. */
  readonly onPosition: (position: Lsn) => number;
}

/** Returns undefined if the store has no log start for the current state. */
export async function makeSnapshot(options: MakeSnapshotOptions): Promise<OfferedSnapshot | undefined> {
  const { checkpointer, settings } = options;
  const { logStart, ...content } = await checkpointer.viewState();
  const recordBytesBefore = options.onPosition(content.position);
  if (logStart === undefined) {
    await content.view.close();
    return undefined;
  }
  const { snapshotBytesMax, chunkBytes } = settings;
  const bytes = await ViewedSnapshot.of(content, { snapshotBytesMax, markBytes: chunkBytes });
  return { bytes, logStart, recordBytesBefore };
}
