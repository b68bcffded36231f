/** Opens RESP ports for tests, and closes them with everything that they opened. */
import { type Clock, SeededRandom } from "@quipu/core";
import { ShardMap } from "@quipu/routing";
import { type CounterDoor, KeyEvents, type ReplicaDoor } from "@quipu/shard";
import { onTestFinished } from "vitest";
import { silentLog } from "../src/log.ts";
import { NodeClock } from "../src/ports/node-clock.ts";
import { type RespDoor, type RespDoorOptions, startRespDoor } from "../src/resp/door.ts";
import { Users } from "../src/users/users.ts";
import { heldReplica, type HeldReplica } from "./held-replica.ts";
import { RawClient } from "./resp-client.ts";

export interface TestDoor extends HeldReplica {
  readonly door: RespDoor;
  readonly users: Users;
  readonly events: KeyEvents;
  readonly port: number;
  client(): Promise<RawClient>;
}

/** Runs `cleanup` after the current test; of several, the last one first. */
export function afterTest(cleanup: () => unknown): void {
  onTestFinished(async () => void (await cleanup()));
}

/** The admin, and those in the state of `replica`. */
export function knownUsers(replica: CounterDoor, adminSecret: string | undefined): Users {
  const users = new Users(adminSecret === undefined ? [] : [adminSecret]);
  afterTest(users.follow(replica, new NodeClock()));
  return users;
}

export async function openTestDoor(
  options: RespDoorOptions = {},
  setup: {
    readonly adminSecret?: string;
    readonly wrap?: (replica: ReplicaDoor) => ReplicaDoor;
    readonly clock?: Clock;
  } = {},
): Promise<TestDoor> {
  const { clock = new NodeClock() } = setup;
  const held = await heldReplica({}, clock);
  const users = knownUsers(held.replica, setup.adminSecret);
  const shards = { map: ShardMap.even(1), cell: "7c1f09aa2be4", machineOf: () => held.replica.machine };
  const events = new KeyEvents({ shards: () => shards, clock });
  const door = await startRespDoor({
    replica: setup.wrap?.(held.replica) ?? held.replica,
    users,
    clock,
    random: new SeededRandom(1),
    bind: "127.0.0.1",
    port: 0,
    options: {
      allowFlush: true,
      version: "0.1.0",
      events,
      ...options,
      limits: { closeWaitMs: 100, ...options.limits },
    },
    log: silentLog,
  });
  afterTest(async () => {
    held.appends.release();
    held.tails.release();
    await door.close();
    held.replica.close();
  });
  return {
    ...held,
    door,
    users,
    events,
    port: door.port,
    async client() {
      const client = await RawClient.open(door.port);
      afterTest(() => client.destroy());
      return client;
    },
  };
}
