/**
 * `MOVED`: sends a client to another node if this one currently does not serve the keys of its command (Redis Cluster
 * specification, "Redirection").
 */
import { keySlot } from "@quipu/routing";
import { type CommandArguments, keyIndexes, Refusal } from "@quipu/state/redis";
import { hostFor } from "./base/cluster-replies.ts";
import type { CommandEntry, RespConnection } from "./base/connection-interface.ts";

/**
 * Throws a MOVED or CLUSTERDOWN refusal if this node does not serve a key of the command. Never CROSSSLOT, because
 * commands over several shards are transactions.
 */
export function redirectWhereNotServed(
  connection: RespConnection,
  entry: CommandEntry,
  commandArguments: CommandArguments,
): void {
  const { cluster } = connection.server;
  if (cluster === undefined || cluster.isWhole) return;
  for (const index of keyIndexes(entry, commandArguments)) {
    const key = commandArguments[index];
    if (key === undefined) continue;
    const slot = keySlot(key);
    const place = cluster.placeOf(slot);
    if (place === "here") continue;
    // The text of Redis. Clients try again a little later.
    if (place === undefined) throw new Refusal("CLUSTERDOWN Hash slot not served");
    throw new Refusal(`MOVED ${slot} ${hostFor(place, connection.client)}:${place.port}`);
  }
}
