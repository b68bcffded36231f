/** A replica whose state is damaged or lost fetches another one, and keeps its log: the archive may still need it. */
import { lsn } from "@quipu/core";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

describe.each(["raft", "multi-paxos"])("on %s", (initialEngine) => {
  /** Crashes a follower, damages its state, and lets it miss a few records. */
  async function withDamagedFollower() {
    const cluster = new TestCluster(3, { initialEngine });
    await cluster.startAll();
    const { leader } = cluster;
    const host = cluster.host((leader % 3) + 1);
    for (let i = 0; i < 5; i++) await cluster.add(host.number, "a");
    host.up.openShards?.keepLog(0, 0, "archiver");
    await cluster.result(host.up.checkpoint());
    cluster.crash(host.number);
    for (const copy of [0, 4096]) host.disk.overwrite("store/shard-0", copy, new TextEncoder().encode("damage"));
    for (let i = 0; i < 5; i++) await cluster.add(leader, "a");
    return {
      cluster,
      host,
      isInstalled: (): boolean => host.up.shard.status.snapshotsInstalled === 1,
      hasFirstRecords: (): boolean => host.up.log.replication?.()?.startAt(lsn(1)) !== undefined,
    };
  }

  test("the log stays if the snapshot arrives before the records that it missed, and after another crash", async () => {
    const { cluster, host, isInstalled, hasFirstRecords } = await withDamagedFollower();
    const held = cluster.holdFrames({ to: host.number, log: 0 });
    void cluster.start(host.number);
    await cluster.run(2_000);
    held.release();
    await cluster.until(isInstalled);
    expect(hasFirstRecords()).toBe(true);
    cluster.crash(host.number);
    void cluster.start(host.number);
    await cluster.until(() => host.up.isServing);
    expect(hasFirstRecords()).toBe(true);
    expect(await cluster.add(host.number, "a")).toBe("1:11");
  });

  test("a trimmed log stays too, if the state below it is lost", async () => {
    const cluster = new TestCluster(3, { initialEngine });
    await cluster.startAll();
    const { leader } = cluster;
    const host = cluster.host((leader % 3) + 1);
    await cluster.add(host.number, "a");
    for (const { up } of cluster.hosts) await cluster.result(up.checkpoint());
    await cluster.run(3_000);
    await cluster.add(host.number, "a");
    const unarchived = host.up.shard.machine.appliedLsn;
    cluster.crash(host.number);
    for (const path of host.disk.paths()) if (path.startsWith("store/")) await host.disk.remove(path);
    const requests = cluster.holdFrames({ from: host.number, type: "snapshotRequest" });
    void cluster.start(host.number);
    await cluster.run(1_000);
    expect(host.up.shard.status.phase).toBe("fetching");
    const records = cluster.holdFrames({ to: host.number, log: 0 });
    await cluster.add(leader, "a");
    await cluster.run(500);
    requests.release();
    await cluster.run(2_000);
    records.release();
    await cluster.until(() => host.up.isServing);
    expect(host.up.log.replication?.()?.startAt(lsn(unarchived - 1))).toBeDefined();
    expect(await cluster.add(host.number, "a")).toBe("1:4");
  });

  test("the repair doesn't wait forever for those records", async () => {
    const { cluster, host, isInstalled } = await withDamagedFollower();
    const held = cluster.holdFrames({ to: host.number, log: 0 });
    void cluster.start(host.number);
    await cluster.run(10_000);
    expect(isInstalled()).toBe(true);
    held.release();
    await cluster.until(() => host.up.isServing);
    expect(await cluster.add(host.number, "a")).toBe("1:11");
  });

  test("the repair doesn't wait for records that the others have trimmed", async () => {
    const { cluster, host, hasFirstRecords } = await withDamagedFollower();
    for (const other of cluster.hosts) if (other !== host) await cluster.result(other.up.checkpoint());
    await cluster.run(3_000);
    void cluster.start(host.number);
    await cluster.until(() => host.up.isServing, 2_000);
    expect(hasFirstRecords()).toBe(false);
    expect(await cluster.add(host.number, "a")).toBe("1:11");
  });
});
