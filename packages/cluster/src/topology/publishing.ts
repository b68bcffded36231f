/**
 * The checkpoints that a shard has published in a datastore, and every change of them. Pure. A node's disk counts for
 * nothing there, so the datastore must always be able to rebuild each shard alone (docs/design/datastore.md#publishing).
 *
 *             beginUpload                 publishCheckpoint
 *     ● ─────────────────────► uploading ───────────────────► ● with the new checkpoint, and the one before it
 *       ◄─────────────────────
 *        abandonUpload, its node's eviction, or a later beginUpload
 *
 * A split child has no checkpoint at first, and only its parent's log can rebuild it. Until it has published one, the two
 * are *tied*: they keep the same nodes, begin no other work, and the parent publishes nothing from after the split.
 */
import { nothingPublished, type Published, type PublishedCheckpoint } from "./published.ts";
import { busy, noWrites, type TopologyState, type TopologyWrites } from "./state.ts";

/** Each has no effect unless `upload` is the next upload, or the one that `node` is writing. */
export type PublishingChange = { readonly shard: number; readonly node: number; readonly upload: number } & (
  | { readonly type: "beginUpload" | "abandonUpload" }
  | ({ readonly type: "publishCheckpoint"; readonly isRepair?: boolean } & PublishedCheckpoint)
);

/** Asks for checkpoints past a damaged part of the log. It has no effect if both are past it already. */
export interface ReportLogDamage {
  readonly type: "reportLogDamage";
  readonly shard: number;
  readonly upTo: number;
}

export function publishedOf(state: TopologyState, shard: number): Published {
  return state.datastore?.publishedOf(shard) ?? nothingPublished;
}

/** Returns the writes of a step of an upload. */
export function changePublishing(state: TopologyState, change: PublishingChange): TopologyWrites {
  const { shard, node, upload } = change;
  const present = publishedOf(state, shard);
  if (state.map?.hasEnded(shard) !== false) return noWrites;
  if (change.type === "beginUpload") {
    if (upload !== present.lastUpload + 1 || !state.nodes.includes(node)) return noWrites;
    return { published: new Map([[shard, { ...present, lastUpload: upload, uploader: node }]]) };
  }
  if (upload !== present.lastUpload || node !== present.uploader) return noWrites;
  const published = new Map<number, Published>([[shard, { ...present, uploader: undefined }]]);
  if (change.type !== "publishCheckpoint" || !mayPublish(present, change)) return { published };
  const { position, epoch, featureLevel, bytes, memoryBytes } = change;
  // A repair at the same position takes the place of the damaged checkpoint.
  const older = present.checkpoints.filter((each) => each.position < position || change.isRepair !== true);
  const checkpoints = [...older.slice(-1), { upload, position, epoch, featureLevel, bytes, memoryBytes }];
  const next = { checkpoints, lastUpload: upload, child: present.child };
  const { damagedUpTo = 0 } = present;
  published.set(shard, damagedUpTo > trimLimitOf(next) ? { ...next, damagedUpTo } : next);
  if (present.parent !== undefined)
    published.set(present.parent, { ...publishedOf(state, present.parent), child: undefined });
  return { published };
}

export function reportLogDamage(state: TopologyState, { shard, upTo }: ReportLogDamage): TopologyWrites {
  const present = publishedOf(state, shard);
  if (state.map?.hasEnded(shard) !== false || upTo <= (present.damagedUpTo ?? trimLimitOf(present))) return noWrites;
  return { published: new Map([[shard, { ...present, damagedUpTo: upTo }]]) };
}

/** True if the log is damaged above the newest checkpoint, so that the datastore alone cannot rebuild the shard. */
export function needsRepair({ checkpoints, damagedUpTo = 0 }: Published): boolean {
  return damagedUpTo > (checkpoints.at(-1)?.position ?? 0);
}

/** True if a state is not older than the last checkpoint, which may be damaged, and still has the keys of a tied child. */
export function mayPublish(
  { checkpoints, child }: Published,
  { position, epoch }: Pick<PublishedCheckpoint, "position" | "epoch">,
): boolean {
  return position >= (checkpoints.at(-1)?.position ?? 1) && epoch < (child?.epoch ?? Infinity);
}

/** Returns the position up to which the log may be trimmed. The older checkpoint stays usable, in case the newer is damaged. */
export function trimLimitOf({ checkpoints }: Published): number {
  return checkpoints.at(-2)?.position ?? 0;
}

/**
 * Returns the uploads whose blobs are needed: those that are `kept`, with what their manifests name, and all from
 * `below` on. The result stays safe to act on, however old: a later checkpoint shares blobs only with these.
 */
export function uploadsInUse({ checkpoints, lastUpload, uploader }: Published): {
  readonly kept: readonly number[];
  readonly below: number;
} {
  return { kept: checkpoints.map(({ upload }) => upload), below: uploader === undefined ? lastUpload + 1 : lastUpload };
}

/** Returns the shard to which this one is tied, if any. */
export function tiedTo(state: TopologyState, shard: number): number | undefined {
  const { child, parent } = publishedOf(state, shard);
  return child?.shard ?? parent;
}

/** Returns the memory that the shard's last published checkpoint takes when it is loaded, or 0 if there is none. */
export function publishedBytesOf(state: TopologyState, shard: number): number {
  return publishedOf(state, shard).checkpoints.at(-1)?.memoryBytes ?? 0;
}

/** Returns the writes that tie a shard to the child of its announced split. None are needed with an own log. */
export function tie(state: TopologyState, shard: number, child: number, epoch: number): TopologyWrites {
  if (state.datastore === undefined) return noWrites;
  const ofParent = { ...publishedOf(state, shard), child: { shard: child, epoch } };
  return {
    published: new Map<number, Published>().set(shard, ofParent).set(child, { ...nothingPublished, parent: shard }),
  };
}

/** Throws OVERLOADED if the shard is tied. */
export function requireUntied(state: TopologyState, shard: number): void {
  if (tiedTo(state, shard) === undefined) return;
  throw busy(
    `shard ${shard} was just split, and the datastore has no checkpoint of the new shard yet; retry in a moment`,
  );
}
