/** What three nodes do besides their additions (docs/design/peers.md#the-beat). All times are those of a manual clock. */
import type { Clock } from "@quipu/core";
import { decodePeerFrame } from "@quipu/protocol";
import { submit } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { DatastoreCluster, OperatedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

const nodes = [1, 2, 3];
const settings = {
  checkpoints: { intervalMs: 5_000 },
  wal: { segmentBytes: 1024 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 },
};
/** The frames that an addition itself sends. */
const ofAdditions = /^(append|forward|service)/;
const names = ["wakeUps", "timers", "ticks", "packets", "frames"] as const;
/** One interval of checkpoints. */
const windowSeconds = 5;

/** The events of a cluster. Timers of one node in one millisecond are one wake-up, and frames on one link one packet. */
class Events {
  readonly wakeUps = new Set<string>();
  readonly packets = new Set<string>();
  timers = 0;
  ticks = 0;
  frames = 0;
}

async function started(backend: string, shards: number) {
  const Cluster = backend === "datastore" ? DatastoreCluster : OperatedCluster;
  const cluster = new Cluster(nodes.length, { shards, settings });
  const { clock } = cluster;
  let events = new Events();
  const clockOf = cluster["clockOf"].bind(cluster);
  cluster["clockOf"] = (node, incarnation): Clock => {
    const own = clockOf(node, incarnation);
    const setTimer: Clock["setTimer"] = (delayMs, callback, kind) => {
      const fire = (): void => {
        events.wakeUps.add(`${node} ${clock.monotonicMs()}`);
        events.timers++;
        if (kind === "periodic" && delayMs === 50) events.ticks++;
        callback();
      };
      return own.setTimer(delayMs, fire, kind);
    };
    return { ...own, setTimer };
  };
  cluster.passes = (from, to, frame) => {
    const { message } = decodePeerFrame(frame) ?? expect.unreachable();
    if (ofAdditions.test(message.type === "raft" ? message.message.type : message.type)) return true;
    events.frames++;
    events.packets.add(`${from} ${to} ${clock.monotonicMs()}`);
    return true;
  };
  cluster.hasBeats = true;
  await (cluster instanceof DatastoreCluster ? cluster.startEach(...nodes) : cluster.startAll());
  await cluster.until(() => nodes.every((node) => cluster.host(node).up.monitor?.activity.isResting), 60_000);

  const replies: Promise<unknown>[] = [];
  const load = async (perSecond: number, seconds: number): Promise<void> => {
    for (let ms = 0; ms < seconds * 1_000; ms++) {
      if (ms % (1_000 / perSecond) === 3 && perSecond > 0) {
        const shard = replies.length % shards;
        const handler = cluster.host(1 + (replies.length % nodes.length)).up.shards.handler(shard);
        replies.push(submit(handler, { type: "add", database: 0, key: text(cluster.keyOf(shard)), delta: 1 }));
      }
      clock.advance(1);
      await clock.settle();
    }
  };
  /** Returns the counts for each node and second. */
  return async (perSecond: number) => {
    await load(perSecond, 2);
    const counted = (events = new Events());
    await load(perSecond, windowSeconds);
    events = new Events();
    await cluster.result(Promise.all(replies));
    cluster.allFine();
    const each = (count: number): number => count / nodes.length / windowSeconds;
    const { wakeUps, packets, timers, ticks, frames } = counted;
    return {
      wakeUps: each(wakeUps.size),
      timers: each(timers),
      ticks: each(ticks),
      packets: each(packets.size),
      frames: each(frames),
    };
  };
}

test.each([
  // The backend and its shards. Then for 0, 5 and 200 additions a second, the highest counts in the order of `names`.
  ["built-in", 1, [6.5, 12, 0, 8, 12], [6.5, 24, 0, 8, 18], [26, 54, 20, 11, 20]],
  ["built-in", 8, [6.5, 26, 0, 8, 12], [6.5, 61, 0, 8, 41], [17, 80, 0, 8, 41]],
  ["datastore", 1, [7, 18, 0, 8.5, 8.5], [6.5, 24, 0, 6.5, 8.5], [6.5, 24, 0, 6, 8]],
  ["datastore", 8, [7, 33, 0, 8.5, 10.5], [6.5, 62, 0, 7, 23], [7, 74, 0, 8.5, 23]],
] as const)("%s, %i shards: what is periodic rides on four beats a second", async (backend, shards, ...limits) => {
  const measure = await started(backend, shards);
  for (const [row, perSecond] of [0, 5, 200].entries()) {
    const counts = await measure(perSecond);
    for (const [at, name] of names.entries())
      expect.soft(counts[name], `${name} at ${perSecond} a second`).toBeLessThanOrEqual(limits[row]?.[at] ?? 0);
  }
});
