/** Finds the servers that have the keys of a Redis: the one at the address, or all primaries of its Redis Cluster. */
import { QuipuError } from "@quipu/core";
import { replyText } from "@quipu/protocol";
import type { Address, Pipeline } from "quipudb-client/pipeline";

export interface Primary {
  readonly address: Address;
  /** First and last slot of each range. */
  readonly slots: readonly (readonly [number, number])[];
}

/**
 * Returns the primaries that have slots, as the server behind `link` knows them, sorted by first slot. Rejects while
 * that server is moving a slot, because a moving key can be missed on both servers.
 */
export async function clusterPrimaries(link: Pipeline, address: Address): Promise<readonly Primary[]> {
  const lines = (replyText(await link.run("CLUSTER", "NODES")) ?? "").trim().split("\n");
  const primaries = lines.flatMap((line): readonly Primary[] => {
    // https://redis.io/docs/latest/commands/cluster-nodes/
    const [, endpoint = "", flags = "", , , , , , ...ranges] = line.trim().split(" ");
    if (ranges.some((range) => range.startsWith("["))) throw slotsMove(link.name);
    if (!flags.includes("master") || ranges.length === 0) return [];
    const [, ip = "", port = "", hostname = ""] = /^(.*):(\d+)@\d+(?:,([^,]*))?/.exec(endpoint) ?? [];
    const slots = ranges.map((range) => {
      const [first = 0, last = first] = range.split("-").map(Number);
      return [first, last] as const;
    });
    const host = hostname || ip || (address.endpoints[0]?.host ?? "");
    return [{ address: { ...address, endpoints: [{ host, port: Number(port) }] }, slots }];
  });
  return primaries.toSorted((one, other) => (one.slots[0]?.[0] ?? 0) - (other.slots[0]?.[0] ?? 0));
}

export function slotsMove(name: string): QuipuError {
  const text = `the Redis Cluster of ${name} is moving slots, so keys could be missed: run the command again when that is over`;
  return new QuipuError("CONFLICT", text);
}
