/** A shard learns that it lacks a part of the log before it has read its store. */
import { SeededRandom } from "@quipu/core";
import { SimulatedKeyValueStore } from "@quipu/simulator";
import { expect, test } from "vitest";
import { Shard, type SnapshotLink } from "../src/mod.ts";
import { text } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ClusterLog, CommonLog } from "./cluster-log.ts";

test("a state store that is recent enough is not replaced, even if a snapshot is offered early", async () => {
  const clock = new ManualClock();
  const common = new CommonLog();
  const none = (): [] => [];
  const link: SnapshotLink = {
    member: 1 as never,
    peers: none,
    near: none,
    send: () => undefined,
    handle: () => undefined,
  };
  const complete = (action: () => void): void => queueMicrotask(action);
  let store = new SimulatedKeyValueStore({ random: new SeededRandom(1), complete, pageEntries: 5 });
  let incarnation = 0;
  const start = async (log: ClusterLog): Promise<Shard> => {
    const shard = new Shard({
      shard: 0,
      log,
      store,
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
    await clock.settle();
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
  await clock.settle();
  await before.checkpoint();
  const { appliedLsn } = before.machine;
  store = store.crash("none");
  logBefore.connected = false;
  const log = new ClusterLog(common);
  log.start = appliedLsn;
  const after = await start(log);
  expect(after.status).toMatchObject({ phase: "serving", snapshotsInstalled: 0 });
  expect(after.machine.appliedLsn).toBeGreaterThan(appliedLsn);
});
