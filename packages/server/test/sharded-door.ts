/** A RESP port in front of several shards. */
import { type Clock, SeededRandom } from "@quipu/core";
import { Users } from "../src/users/users.ts";
import { silentLog } from "../src/log.ts";
import { NodeClock } from "../src/ports/node-clock.ts";
import { startRespDoor } from "../src/resp/door.ts";
import { RawClient } from "./resp-client.ts";
import { afterTest, knownUsers } from "./resp-door.ts";
import { type ShardedReplica, shardedReplica } from "./sharded-replica.ts";

export interface ShardedDoor extends Pick<ShardedReplica, "protocols"> {
  readonly port: number;
  readonly client: RawClient;
}

export async function openShardedDoor(clock: Clock = new NodeClock()): Promise<ShardedDoor> {
  const { router, protocols, close } = await shardedReplica(clock);
  const door = await startRespDoor({
    replica: router,
    users: new Users([]),
    clock,
    random: new SeededRandom(1),
    bind: "127.0.0.1",
    port: 0,
    options: { allowFlush: true, version: "0.1.0", limits: { closeWaitMs: 100 } },
    log: silentLog,
  });
  const client = await RawClient.open(door.port);
  afterTest(async () => {
    client.destroy();
    await door.close();
    close();
  });
  return { port: door.port, client, protocols };
}

export interface SecuredDoor extends Pick<ShardedReplica, "router"> {
  readonly port: number;
  readonly adminToken: string;
  /** Of the user `shop`. */
  readonly token: string;
}

/** As in production: clients have to log in, and the user `shop` may only use keys with these prefixes. */
export async function openSecuredShards(
  write: readonly string[],
  clock: Clock = new NodeClock(),
): Promise<SecuredDoor> {
  const { router, events, close } = await shardedReplica(clock);
  afterTest(close);
  const adminToken = "the-token-of-the-admin";
  const users = knownUsers(router, adminToken);
  const token = (await users.put("shop", { read: [], write, isAdmin: false })) ?? "";
  const door = await startRespDoor({
    ...{ replica: router, users, clock, random: new SeededRandom(1), bind: "127.0.0.1", port: 0, log: silentLog },
    options: { events, limits: { closeWaitMs: 100 } },
  });
  afterTest(() => door.close());
  return { router, port: door.port, adminToken, token };
}
