/** Reads a node's state store as a crash right now would leave it, without the code under test. */
import { crc32 } from "node:zlib";
import type { DiskOperation, SimulatedDisk } from "../disk.ts";
import { check } from "../failure.ts";

/** Returns the position of the shard's durable state, or 0 if there is none. */
export function durablePosition(disk: SimulatedDisk, shard: number): number {
  return Number(/"position":(\d+)/.exec(manifestText(disk.durable(`store/shard-${shard}`)))?.[1] ?? 0);
}

/** Returns the JSON of the first intact copy in a manifest's file. It is empty if there is none, or if this is another file. */
export function manifestText(bytes: Uint8Array = new Uint8Array()): string {
  for (const start of [0, bytes.length >> 1]) {
    if (bytes[start] !== "{".charCodeAt(0)) continue;
    const end = bytes.indexOf("\n".charCodeAt(0), start);
    const [text = "", checksum] = new TextDecoder().decode(bytes.subarray(start, end + 12)).split("\n");
    if (checksum === String(crc32(text))) return text;
  }
  return "";
}

/**
 * Checks before an operation that no crash can leave a manifest without its files. A crash at just that moment is too
 * rare to wait for.
 */
export function checkStoreOrder(disk: SimulatedDisk, { type, path }: DiskOperation): void {
  if (!path.startsWith("store/")) return;
  if (type === "rename") {
    const early = filesNamedBy(disk.bytes(path)).find((file) => disk.durable(file) === undefined);
    check(early === undefined, "promise-not-durable", () => `a new manifest names ${early}, which is not durable`);
  } else if (type === "remove") {
    const manifests = disk.paths().filter((each) => each.startsWith("store/shard-"));
    const needing = manifests.find((each) => filesNamedBy(disk.durable(each)).includes(path));
    check(needing === undefined, "promise-not-durable", () => `${path} is removed, and ${needing} names it`);
  }
}

/** Returns the paths of the files that durable manifests name: all of them, or only those of retained entries. */
export function durableFiles(disk: SimulatedDisk, areRetained: boolean, exceptShard: number = -1): readonly string[] {
  const manifests = disk
    .paths()
    .filter((each) => each.startsWith("store/shard-") && each !== `store/shard-${exceptShard}`);
  return manifests.flatMap((each) => filesNamedBy(disk.durable(each), areRetained ? '"retained"' : ""));
}

/** Returns the paths of the files in a manifest, after the text `from`. There are none if it is damaged, or is no manifest. */
function filesNamedBy(bytes: Uint8Array | undefined, from: string = ""): readonly string[] {
  const text = manifestText(bytes);
  return [...text.slice(text.indexOf(from)).matchAll(/"name":"(\w+)"/g)].map(([, name]) => `store/${name}`);
}
