/**
 * Chooses a block of retained entries on every replica of a shard, so that no two have the same entry. Each entry then still
 * has a good copy, although no replica has a whole state. It reads the files without the code under test.
 */
import { ByteReader, type Random } from "@quipu/core";
import type { Manifest, StateFile } from "@quipu/store";
import type { SimulatedDisk } from "../disk.ts";
import { manifestText } from "./durable-store.ts";

export interface Place {
  readonly path: string;
  readonly start: number;
  readonly end: number;
}

interface Block extends Place {
  /** The numbers of the entries in its file. */
  readonly after: number;
  readonly upTo: number;
  /** The keys of its neighbors, between which its own are. */
  readonly above: string;
  readonly below: string;
}

const attemptsMax = 20;

/** Returns a block for each disk, or undefined if the files are too small, or too different in age. */
export function scatter(disks: readonly SimulatedDisk[], shard: number, random: Random): readonly Place[] | undefined {
  const manifests = disks.map((disk) => manifestOn(disk, shard));
  const counts = manifests.map(({ retained, dropped }) =>
    retained.reduce((sum, { entries }) => sum + entries, dropped),
  );
  const choices = disks.map((disk, at) =>
    (manifests[at]?.retained ?? [])
      .flatMap((file) => blocksOf(disk, file))
      .filter(({ upTo }) => upTo <= Math.min(...counts)),
  );
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const chosen: Block[] = [];
    for (const blocks of choices) {
      const free = blocks.filter((block) => chosen.every((other) => areApart(block, other)));
      if (free.length > 0) chosen.push(free[random.below(free.length)] as Block);
    }
    if (chosen.length === disks.length) return chosen;
  }
  return undefined;
}

function areApart(one: Block, other: Block): boolean {
  return one.upTo <= other.after || other.upTo <= one.after || one.below <= other.above || other.below <= one.above;
}

function manifestOn(disk: SimulatedDisk, shard: number): Pick<Manifest, "retained" | "dropped"> {
  const text = manifestText(disk.durable(`store/shard-${shard}`));
  return text ? (JSON.parse(text) as Manifest) : { retained: [], dropped: 0 };
}

function blocksOf(disk: SimulatedDisk, { name, index, interval }: StateFile): readonly Block[] {
  const path = `store/${name}`;
  if (interval === undefined || !disk.paths().includes(path)) return [];
  const [reader, bytes] = [new ByteReader(), disk.bytes(path)];
  reader.reset(bytes);
  const blocks: (Place & { readonly keys: readonly string[] })[] = [];
  for (let start = 0; start < (index?.offset ?? 0); start = reader.position) {
    const [end, keys] = [start + 8 + reader.u32(), [] as string[]];
    reader.u32();
    while (reader.position < end) {
      keys.push(Buffer.from(reader.bytes()).toString("hex"));
      const valueBytes = reader.varint() - 1;
      reader.reset(bytes, reader.position + valueBytes);
    }
    blocks.push({ path, start, end, keys });
  }
  const bounds = (at: number) => ({ above: blocks[at - 1]?.keys.at(-1) ?? "", below: blocks[at + 1]?.keys[0] ?? "z" });
  return blocks.map((block, at) => ({ ...block, ...interval, ...bounds(at) }));
}
