/** Trimming of a group's log, members that need trimmed entries, and restarts of members. */
import { type MemberId } from "@quipu/consensus";
import { lsn } from "@quipu/core";
import { describe, expect, test } from "vitest";
import { bothEngines, bytesOf, Reading, TestCluster } from "./group-harness.ts";

async function clusterWith(
  records: number,
  options: ConstructorParameters<typeof TestCluster>[0] = {},
): Promise<TestCluster> {
  const cluster = await TestCluster.open(options);
  await cluster.untilLeader();
  const { log } = cluster.node(cluster.follower());
  for (let i = 0; i < records; i++) await cluster.until(log.append([bytesOf(`${i}`)]));
  await cluster.forMs(300);
  return cluster;
}

const startOf = (cluster: TestCluster, member: MemberId): number => cluster.group(member).inspect().start.index;

describe.each(bothEngines)("%s:", (engine) => {
  test("trimmed is what a majority of the voters has in snapshots, and this member itself", async () => {
    const cluster = await clusterWith(20, { engine, seed: 1 });
    const [a, b, c] = [...cluster.nodes.keys()] as [MemberId, MemberId, MemberId];
    await cluster.until(cluster.node(a).log.trim(lsn(10)));
    await cluster.forMs(2000);
    expect([a, b, c].map((member) => startOf(cluster, member))).toEqual([0, 0, 0]);
    await cluster.until(cluster.node(b).log.trim(lsn(7)));
    await cluster.forMs(2000);
    // c has not trimmed, because its own snapshots do not reach that far.
    expect([a, b, c].map((member) => startOf(cluster, member))).toEqual([7, 7, 0]);
    await cluster.until(cluster.node(c).log.trim(lsn(12)));
    await cluster.forMs(2000);
    expect([a, b, c].map((member) => startOf(cluster, member))).toEqual([10, 7, 10]);
  });

  test("what is said is repeated: a member that was away hears it", async () => {
    const cluster = await clusterWith(10, { engine, seed: 2 });
    const [a, b, c] = [...cluster.nodes.keys()] as [MemberId, MemberId, MemberId];
    cluster.isolate(c);
    for (const member of [a, b]) await cluster.until(cluster.node(member).log.trim(lsn(6)));
    await cluster.forMs(100);
    cluster.heal();
    await cluster.until(cluster.node(c).log.trim(lsn(6)));
    await cluster.until(() => startOf(cluster, c) === 6);
  });

  test("a leader keeps the log for one that is behind but alive, up to a limit", async () => {
    for (const followerPinBytesMax of [1_000_000, 100]) {
      const cluster = await clusterWith(5, { engine, seed: 3, settings: { followerPinBytesMax } });
      const leader = await cluster.untilLeader();
      const slow = cluster.follower();
      const [other] = [...cluster.nodes.keys()].filter((member) => member !== leader && member !== slow) as [MemberId];
      // It answers, and has no room on its disk: alive, but behind.
      cluster.node(slow).disk.fault = ({ type }) => (type === "write" ? { type: "shortWrite", bytes: 0 } : undefined);
      const stuck = cluster.node(slow);
      const write = stuck.wal.write.bind(stuck.wal);
      stuck.wal.write = () => undefined;
      for (let i = 0; i < 20; i++) await cluster.until(cluster.node(leader).log.append([bytesOf(`more ${i}`)]));
      await cluster.forMs(300);
      const tail = await cluster.until(cluster.node(leader).log.tail());
      for (const member of [leader, other]) await cluster.until(cluster.node(member).log.trim(lsn(tail.tail - 1)));
      await cluster.forMs(2000);
      if (followerPinBytesMax > 100) expect(startOf(cluster, leader)).toBeLessThan(tail.tail - 15);
      else expect(startOf(cluster, leader)).toBe(tail.tail - 1);
      void write;
    }
  });

  test("a leader that quiesces keeps no log for a member that has just died", async () => {
    const cluster = await clusterWith(5, { engine, seed: 3, settings: { quiesceAfterTicks: 20, aliveTicks: 100 } });
    const leader = await cluster.untilLeader();
    cluster.crash(cluster.follower());
    const { last } = await cluster.until(cluster.node(leader).log.append([bytesOf("more")]));
    await cluster.forMs(300);
    for (const { log } of cluster.nodes.values()) await cluster.until(log.trim(last));
    await cluster.forMs(60_000);
    expect(startOf(cluster, leader)).toBe(last);
  });

  test("agreedUpTo is what a majority and all live members have in snapshots; for a sealed log all of it", async () => {
    const cluster = await clusterWith(12, { engine, seed: 8, settings: { aliveTicks: 20 } });
    const [a, b, c] = [...cluster.nodes.keys()] as [MemberId, MemberId, MemberId];
    const agreed = (): readonly unknown[] =>
      [a, b, c].map((member) => cluster.nodes.get(member)?.log.replication?.agreedUpTo());
    await cluster.until(cluster.node(a).log.seal());
    const { tail } = await cluster.until(cluster.node(b).log.tail());
    const last = lsn(tail - 1);
    for (const member of [a, b]) await cluster.until(cluster.node(member).log.trim(last));
    await cluster.forMs(2000);
    expect(agreed()).toEqual([0, 0, 0]);
    await cluster.until(cluster.node(c).log.trim(lsn(last - 1)));
    await cluster.forMs(2000);
    expect(agreed()).toEqual([last - 1, last - 1, last - 1]);
    cluster.crash(c);
    await cluster.forMs(2000);
    expect(agreed()).toEqual([last, last, undefined]);
    await cluster.restart(b);
    await cluster.forMs(2000);
    expect(agreed()).toEqual([last, 0, undefined]);
  });

  test("agreed does not wait for one that is alive where the log grows too large for that", async () => {
    const cluster = await clusterWith(12, { engine, seed: 9, settings: { followerPinBytesMax: 100 } });
    const [a, b] = [...cluster.nodes.keys()] as [MemberId, MemberId];
    for (const member of [a, b]) await cluster.until(cluster.node(member).log.trim(lsn(2)));
    await cluster.forMs(2000);
    expect(cluster.node(a).log.replication?.agreedUpTo()).toBe(2);
  });

  test("a member behind the trim point is told what it needs; a snapshot's start lets it go on", async () => {
    const cluster = await clusterWith(5, { engine, seed: 4 });
    const leader = await cluster.untilLeader();
    const behind = cluster.follower();
    const reading = new Reading(cluster.node(behind).log);
    const needed: [number, number][] = [];
    cluster.node(behind).log.replication?.onSnapshotNeeded((source, atLeast) => needed.push([source, atLeast]));
    await cluster.forMs(100);
    cluster.isolate(behind);
    const { log } = cluster.node(leader);
    let last = lsn(0);
    for (let i = 0; i < 20; i++) ({ last } = await cluster.until(log.append([bytesOf(`more ${i}`)])));
    for (const node of cluster.nodes.values())
      if (node.member !== behind) await cluster.until(node.log.trim(lsn(last - 3)));
    await cluster.until(() => startOf(cluster, leader) === last - 3);
    cluster.heal();
    await cluster.until(() => needed.length > 2);
    expect(needed.every(([source]) => cluster.nodes.has(source as MemberId))).toBe(true);
    const [, atLeast] = needed.at(-1) as [number, number];
    expect(atLeast).toBeLessThanOrEqual(last);

    const position = lsn(last - 1);
    const start = log.replication?.startAt(position);
    expect(start).toBeDefined();
    expect(log.replication?.startAt(lsn(last + 1000))).toBeUndefined();
    expect(log.replication?.startAt(lsn(1))).toBeUndefined();
    const { replication } = cluster.node(behind).log;
    await expect(replication?.installed(Uint8Array.of(1, 2, 3))).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    await cluster.until(replication?.installed(start as Uint8Array) as Promise<void>);
    expect(reading.gaps).toEqual([position]);
    await cluster.until(() => reading.texts.has(last));
    expect([...reading.texts.keys()].filter((at) => at > position)).toEqual([last]);
    // A late, repeated installation: the log already reaches that position.
    await cluster.until(replication?.installed(start as Uint8Array) as Promise<void>);
    expect(reading.gaps.length).toBe(1);

    await cluster.restart(behind);
    expect(cluster.group(behind).inspect().start.index).toBe(position);
    const again = new Reading(cluster.node(behind).log);
    await cluster.until(() => again.texts.has(last));
    expect(again.gaps).toEqual([position]);
  });

  test("restarts between appends, of every member in turn and of all at once, lose nothing that was acknowledged", async () => {
    const cluster = await TestCluster.open({ engine, seed: 5, lossPercent: 2, delayMsMax: 8 });
    const acknowledged: string[] = [];
    for (let i = 0; i < 24; i++) {
      await cluster.untilLeader();
      const member = cluster.initialMembers[i % 3] as MemberId;
      const { log } = cluster.node(member);
      for (const text of [`${i}a`, `${i}b`]) {
        await cluster.until(log.append([bytesOf(text)])).then(
          () => acknowledged.push(text),
          () => undefined,
        );
      }
      void log.append([bytesOf(`${i} in progress`)]).catch(() => undefined);
      if (i % 8 === 7) {
        const all = [...cluster.nodes.keys()];
        for (const one of all) cluster.crash(one);
        for (const one of all) await cluster.start(one);
      } else {
        await cluster.restart(member);
      }
    }
    await cluster.untilLeader();
    for (const { log, fatal } of cluster.nodes.values()) {
      const reading = new Reading(log);
      const { tail } = await cluster.until(log.tail());
      await cluster.until(() => Math.max(0, ...reading.texts.keys()) === tail - 1);
      expect(reading.all.filter((text) => acknowledged.includes(text))).toEqual(acknowledged);
      expect(fatal).toEqual([]);
    }
    expect(acknowledged.length).toBeGreaterThan(40);
  });

  test("an installation that the disk has not confirmed ends when the log is closed", async () => {
    const cluster = await clusterWith(3, { engine, seed: 6 });
    const leader = await cluster.untilLeader();
    const { log, wal, engines } = cluster.node(cluster.follower());
    const { last } = await cluster.until(cluster.node(leader).log.append([bytesOf("x")]));
    await cluster.forMs(500);
    const start = cluster.node(leader).log.replication?.startAt(last) as Uint8Array;
    wal.write = () => undefined;
    cluster.isolate(leader);
    // An entry that waits for the disk: the installation is not durable before it is.
    await cluster
      .until(() => cluster.leader() !== leader && cluster.leader() !== undefined, 5_000)
      .catch(() => undefined);
    const installing = log.replication?.installed(start) as Promise<void>;
    const end = installing.then(
      () => "durable",
      (error: { readonly code: string }) => error.code,
    );
    await engines.close();
    expect(await cluster.until(end)).toBe("SHUTTING_DOWN");
  });
});
