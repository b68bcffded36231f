/**
 * Counts the connections that list keys, to find out whether clients know a master (docs/design/sharding.md#redis-cluster).
 * A client has one such connection to each master that it knows.
 */
import { crc32 } from "node:zlib";
import type { ScanReport } from "@quipu/cluster";
import type { CallerClient, KeyListing } from "@quipu/shard";

/** A closed connection counts until the reports of other nodes lack the other connections of its client. */
const lingerMs = 2_000;
/** About a kilobyte of a report. The old connections of further hosts keep getting some keys twice. */
const hostsMax = 64;
/** The different listings that are remembered of a connection. Applications have a few. */
const listingsMax = 16;
const openingBrace = 0x7b;

interface Scanner {
  readonly host: number;
  readonly listings: Set<number>;
  /** A client that repeats a listing has been to all its masters. */
  hasRepeated: boolean;
  closedMs?: number;
}

export class Scanners {
  readonly #scanners = new Map<CallerClient, Scanner>();

  note(client: CallerClient, operation: KeyListing): void {
    const scanner = this.#scanners.get(client) ?? { host: hostOf(client), listings: new Set(), hasRepeated: false };
    this.#scanners.set(client, scanner);
    if (operation.type === "randomKey" || (operation.type === "scan" && operation.cursor !== 0)) return;
    const pattern = "pattern" in operation ? operation.pattern : null;
    // With a hash tag, a client may ask only one master.
    if (pattern?.includes(openingBrace) === true) return;
    const listing = crc32(
      pattern ?? "",
      crc32(
        "of" in operation && (operation.of === "rule" || operation.of === "period") ? operation.of : operation.type,
      ),
    );
    scanner.hasRepeated ||= scanner.listings.has(listing);
    if (scanner.listings.size < listingsMax) scanner.listings.add(listing);
  }

  /** Forgets closed connections, and returns the counts for the node's report. */
  count(nowMs: number): ScanReport["scanners"] {
    const counts = new Map<number, number>();
    for (const [client, scanner] of this.#scanners) {
      if (client.isClosed) {
        if (nowMs - (scanner.closedMs ??= nowMs) >= lingerMs) this.#scanners.delete(client);
      } else if (scanner.hasRepeated) counts.set(scanner.host, (counts.get(scanner.host) ?? 0) + 1);
    }
    return [...counts].slice(0, hostsMax);
  }

  /** Returns a test for the report of a master: do all who list keys here from the host of `client` go there too? */
  visitedBy(client: CallerClient): (report: ScanReport) => boolean {
    const own = hostOf(client);
    let here = 0;
    for (const { host } of this.#scanners.values()) if (host === own) here += 1;
    return ({ scanners }) => scanners.some(([host, count]) => host === own && count === here);
  }
}

function hostOf({ address }: CallerClient): number {
  return crc32(address.slice(0, address.lastIndexOf(":")).replace(/^::ffff:/, ""));
}
