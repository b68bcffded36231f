/**
 * A consensus group on a disk that is full, or broken, or whose oldest segment is kept by a group that writes little.
 */
import { lsn } from "@quipu/core";
import { describe, expect, test } from "vitest";
import { bothEngines, bytesOf, Reading, TestCluster } from "./group-harness.ts";

const large = (): Uint8Array => new Uint8Array(40_000);

describe.each(bothEngines)("%s:", (engine) => {
  test("a full disk: the member takes no appends, votes and follows nothing that it cannot keep; the others go on", async () => {
    const cluster = await TestCluster.open({ engine, seed: 1 });
    const leader = await cluster.untilLeader();
    const full = cluster.follower();
    await cluster.until(cluster.node(full).log.append([bytesOf("before")]));
    cluster.node(full).disk.capacityBytes = 0;
    const { log } = cluster.node(leader);
    for (let i = 0; i < 40; i++) await cluster.until(log.append([large()]));
    await expect(cluster.until(cluster.node(full).log.append([bytesOf("x")]))).rejects.toMatchObject({
      code: "DISK_FULL",
    });
    const { tail } = await cluster.until(log.tail());
    expect(cluster.group(full).inspect().delivered).toBeLessThan(tail - 1);
    expect(cluster.node(full).fatal).toEqual([]);

    cluster.node(full).disk.capacityBytes = Number.MAX_SAFE_INTEGER;
    await cluster.until(() => cluster.group(full).inspect().delivered >= tail - 1);
    await cluster.until(cluster.node(full).log.append([bytesOf("after")]));
    const reading = new Reading(cluster.node(full).log);
    const now = await cluster.until(cluster.node(full).log.tail());
    await cluster.until(() => Math.max(0, ...reading.texts.keys()) === now.tail - 1);
    expect(reading.all.length).toBe(42);
    await cluster.restart(full);
    await cluster.until(() => cluster.group(full).inspect().delivered >= now.tail - 1);
  });

  test("trims make room on a full disk, although entries wait before them", async () => {
    const cluster = await TestCluster.open({ engine, seed: 2 });
    const leader = await cluster.untilLeader();
    const full = cluster.follower();
    const { disk, wal } = cluster.node(full);
    const { log } = cluster.node(leader);
    for (let i = 0; i < 30; i++) await cluster.until(log.append([large()]));
    await cluster.until(() => cluster.group(full).inspect().delivered >= 30);
    // Limit the disk to little more than the space that the log uses by then.
    await cluster.forMs(1000);
    disk.capacityBytes = wal.sizeBytes + 512 * 1024;
    for (let i = 0; i < 60; i++) {
      await cluster.until(log.append([large()]));
      if (i % 10 !== 9) continue;
      // Every member reports its state; the one with the full disk only as far as it could store the log.
      await cluster.forMs(500);
      for (const node of cluster.nodes.values()) {
        const position = cluster.group(node.member).inspect().delivered;
        await cluster.until(node.log.trim(lsn(Math.max(1, position - 3))));
      }
      await cluster.forMs(1500);
    }
    const { tail } = await cluster.until(log.tail());
    await cluster.until(() => cluster.group(full).inspect().delivered >= tail - 1);
    expect(cluster.node(full).fatal).toEqual([]);
  });

  test("a failed disk stops the member: it sends no more answers, and the others continue", async () => {
    const cluster = await TestCluster.open({ engine, seed: 3 });
    const broken = await cluster.untilLeader();
    cluster.node(broken).disk.fault = ({ type }) =>
      type === "sync" || type === "write" ? { type: "error", code: "EIO" } : undefined;
    const end = cluster
      .node(broken)
      .log.append([bytesOf("x")])
      .then(
        () => "ok",
        (error: { readonly outcome: string }) => error.outcome,
      );
    expect(await cluster.until(end)).toBe("unknown");
    expect(cluster.node(broken).fatal.length).toBeGreaterThan(0);
    cluster.crash(broken);
    await cluster.until(() => cluster.leader() !== undefined && cluster.leader() !== broken);
    await cluster.until(cluster.node(await cluster.untilLeader()).log.append([bytesOf("y")]));
  });

  test("a group that keeps the oldest segment with a few entries is written again at the head", async () => {
    const cluster = await TestCluster.open({ engine, seed: 4, settings: { rewriteBytesMax: 10_000 } });
    const leader = await cluster.untilLeader();
    const { wal, log } = cluster.node(leader);
    await cluster.until(log.append([bytesOf("small")]));
    const oldest = wal.sizeBytes;
    // Another group on the same write-ahead log is busy, and trimmed.
    for (let i = 0; i < 60; i++) {
      const written = new Promise<void>((resolve) => void wal.append(9, [large()], () => resolve()));
      await cluster.until(written);
      const trimmed = new Promise<void>((resolve) => wal.trim(9, i + 1, () => resolve()));
      await cluster.until(trimmed);
    }
    await cluster.forMs(500);
    expect(wal.sizeBytes).toBeLessThanOrEqual(oldest + 512 * 1024);
    expect(wal.pinningGroups()).not.toContain(1);
    await cluster.restart(leader);
    await cluster.untilLeader();
    const reading = new Reading(cluster.node(leader).log);
    await cluster.until(() => reading.all.includes("small"));
  });
});
