/** The guarantees of a consensus group, each in the smallest scenario that depends on it. */
import { lsn } from "@quipu/core";
import { describe, expect, test } from "vitest";
import { bothEngines, bytesOf, type ClusterOptions, Reading, TestCluster } from "./group-harness.ts";

async function withLeader(options: ClusterOptions): Promise<TestCluster> {
  const cluster = await TestCluster.open({ seed: 1, ...options });
  await cluster.untilLeader();
  return cluster;
}

const ends = (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => "ok",
    (error: { readonly code: string }) => error.code,
  );

describe.each(bothEngines)("%s:", (engine) => {
  test("an isolated leader acknowledges no append", async () => {
    const cluster = await withLeader({ engine });
    const leader = await cluster.untilLeader();
    cluster.isolate(leader);
    expect(await cluster.until(ends(cluster.node(leader).log.append([bytesOf("x")])))).toBe("LOG_APPEND_UNKNOWN");
  });

  test("an isolated member does not repeat the last tail that it knew", async () => {
    const cluster = await withLeader({ engine });
    const { member, log } = cluster.node(cluster.follower());
    await cluster.until(log.tail());
    cluster.isolate(member);
    expect(await cluster.until(ends(log.tail()))).toBe("NOQUORUM");
  });

  test("a member does not trim what only its own checkpoint covers", async () => {
    const cluster = await withLeader({ engine });
    const leader = await cluster.untilLeader();
    const { log } = cluster.node(leader);
    const { last } = await cluster.until(log.append([bytesOf("x"), bytesOf("y")]));
    await cluster.forMs(300);
    await cluster.until(log.trim(last));
    expect(cluster.group(leader).inspect().start.index).toBeLessThan(Number(last));
  });

  test("a member has its term after a restart", async () => {
    const cluster = await withLeader({ engine });
    const member = cluster.follower();
    await cluster.forMs(100);
    const { term } = cluster.group(member).inspect();
    cluster.isolate(member);
    await cluster.restart(member);
    expect(cluster.group(member).inspect().term).toBe(term);
  });

  test("no append is acknowledged while the disks of the followers do not answer", async () => {
    const cluster = await withLeader({ engine });
    const leader = await cluster.untilLeader();
    for (const node of cluster.nodes.values()) if (node.member !== leader) node.wal.write = () => undefined;
    expect(await cluster.until(ends(cluster.node(leader).log.append([bytesOf("x")])))).toBe("LOG_APPEND_UNKNOWN");
  });

  test("forwarded appends keep their order, although their frames overtake each other", async () => {
    const cluster = await withLeader({ engine, delayMsMax: 10 });
    const { log } = cluster.node(cluster.follower());
    const reading = new Reading(log);
    const texts = Array.from({ length: 30 }, (_, i) => `${i}`);
    await cluster.until(Promise.all(texts.map((text) => ends(log.append([bytesOf(text)])))));
    expect(reading.all).toEqual(texts);
  });
});

// A Multi-Paxos core commits nothing after a seal, whatever it accepts there.
test("readers stop at the seal, even if a faulty core commits a record behind it", async () => {
  const cluster = await withLeader({ coreFailpoint: "seal-not-final" });
  const leader = await cluster.untilLeader();
  const { log } = cluster.node(leader);
  await cluster.until(log.append([bytesOf("a")]));
  await cluster.until(log.seal());
  // The driver would refuse this append, so it goes straight to the core.
  const group = cluster.group(leader) as unknown as { run(job: () => void): void; ask(...rest: unknown[]): void };
  const propose = (request: number): object => ({ type: "propose", request, records: [bytesOf("b")] });
  group.run(() => group.ask(propose, () => undefined));
  await cluster.forMs(500);
  const reading = new Reading(log, lsn(1));
  await cluster.forMs(100);
  expect(reading.all).toEqual(["a"]);
});
