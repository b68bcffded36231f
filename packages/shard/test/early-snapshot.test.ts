/** A shard learns that it lacks a part of the log before it has read its store. */
import { SeededRandom } from "@quipu/core";
import { storeOn } from "@quipu/simulator";
import { expect, test } from "vitest";
import { Shard, type ShardLink } from "../src/mod.ts";
import { text } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ClusterLog, CommonLog } from "./cluster-log.ts";
import { newDisk, settleWithDisks } from "./disks.ts";

test("a state store that is recent enough is not replaced, even if a snapshot is offered early", async () => {
  const clock = new ManualClock();
  const common = new CommonLog();
  const none = (): [] => [];
  const link: ShardLink = {
    member: 1 as never,
    peers: none,
    near: none,
    send: () => undefined,
    handle: () => undefined,
  };
  let disk = newDisk();
  let incarnation = 0;
  const start = async (log: ClusterLog): Promise<Shard> => {
    const shard = new Shard({
      shard: 0,
      log,
      store: storeOn(disk),
      clock,
      random: new SeededRandom(1),
      link,
      nextIdentity: () => Promise.resolve({ node: 1, incarnation: ++incarnation }),
      onFatal: (error) => {
        throw error;
      },
    });
    void shard.start();
    // Called before the store has answered.
    log.needSnapshot(2, log.start);
    await settleWithDisks(clock);
    return shard;
  };
  const logBefore = new ClusterLog(common);
  const before = await start(logBefore);
  before.handler.submit(new RecordingCaller(), 1, {
    type: "add",
    database: 0,
    bytes: text("a"),
    start: 0,
    end: 1,
    delta: 1,
  });
  await settleWithDisks(clock);
  await before.checkpoint();
  const { appliedLsn } = before.machine;
  disk = disk.crash("none");
  logBefore.connected = false;
  const log = new ClusterLog(common);
  log.start = appliedLsn;
  const after = await start(log);
  expect(after.status).toMatchObject({ phase: "serving", snapshotsInstalled: 0 });
  expect(after.machine.appliedLsn).toBeGreaterThan(appliedLsn);
});
