/**
 * What several nodes that remain of a cell have together. In a cell with more nodes than a shard has replicas, none of them may have every
 * shard. Of a shard that several have, the copy that is furthest ahead counts.
 */
import { QuipuError } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import { cellMetadataDirectory } from "../backends/node-log.ts";
import { isUsed } from "../logs/node-wal.ts";
import { type CellIdentity, IdentityRegister } from "../metadata/identity.ts";
import { toStoredMap } from "../metadata/stored-map.ts";
import { type LeftLogs, type LeftLogsOptions, type LeftShard, nothing, replayLeftLogs } from "./left-logs.ts";

/** The data directory of another node of the same cell, which is stopped too. It is only read. */
export type OtherDirectory = Pick<LeftLogsOptions, "disk" | "store">;

/** `own` with what the others have beside it. Rejects if one of them is of another cell. */
export async function withOthers(
  options: LeftLogsOptions,
  present: CellIdentity,
  own: LeftLogs,
  others: readonly OtherDirectory[],
): Promise<LeftLogs> {
  let all = own;
  for (const other of others) all = joined(all, await leftOf({ ...options, ...other }, present));
  return all;
}

async function leftOf(options: LeftLogsOptions, { cell, node }: CellIdentity): Promise<LeftLogs> {
  const { disk, onFatal } = options;
  if (!(await isUsed(disk, cellMetadataDirectory))) throw nothing("of another node lacks its metadata/");
  const metadata = await fileMetadataStore(disk, cellMetadataDirectory, onFatal);
  try {
    const other = await new IdentityRegister(metadata).load();
    if (other === undefined || other.cell !== cell || other.node === node) {
      const whose = other === undefined ? "no node" : `node ${other.node} of cell ${other.cell.toString(16)}`;
      const needed = `another node of cell ${cell.toString(16)}`;
      throw new QuipuError("INVALID_CONFIGURATION", `a data directory is that of ${whose}, not of ${needed}`);
    }
    return await replayLeftLogs(options, metadata, other);
  } finally {
    await metadata.close?.();
  }
}

function joined(own: LeftLogs, other: LeftLogs): LeftLogs {
  if (JSON.stringify(toStoredMap(own.map)) !== JSON.stringify(toStoredMap(other.map))) {
    const what = "the data directories do not agree on which keys each shard has, because one of them is older";
    throw new QuipuError("INVALID_CONFIGURATION", `${what}. Leave out the node that was lost or stopped first`);
  }
  const best = new Map<number, LeftShard>();
  const copies = other.shards.map((left) => ({ ...left, isOwn: false }));
  for (const left of [...own.shards, ...copies]) {
    if (left.position > (best.get(left.shard)?.position ?? -1)) best.set(left.shard, left);
  }
  return {
    ...own,
    shards: [...best.values()].toSorted((left, right) => left.shard - right.shard),
    elsewhere: own.elsewhere.filter(({ shard }) => !best.has(shard)),
  };
}
