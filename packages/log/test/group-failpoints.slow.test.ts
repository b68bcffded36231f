/** Shows that each failpoint of the consensus groups has an effect, in the smallest scenario that it breaks. */
import { lsn } from "@quipu/core";
import { describe, expect, test } from "vitest";
import type { GroupFailpoint } from "../src/mod.ts";
import { bothEngines, bytesOf, type ClusterOptions, Reading, TestCluster } from "./group-harness.ts";

/** Returns the scenario's result without and with the bug. */
async function both<Shown>(
  failpoint: GroupFailpoint,
  scenario: (cluster: TestCluster) => Promise<Shown>,
  options: ClusterOptions = {},
): Promise<readonly [Shown, Shown]> {
  const open = async (more: ClusterOptions): Promise<TestCluster> => {
    const cluster = await TestCluster.open({ seed: 1, ...options, ...more });
    await cluster.untilLeader();
    return cluster;
  };
  return [await scenario(await open({})), await scenario(await open({ failpoint }))];
}

const ends = (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => "ok",
    (error: { readonly code: string }) => error.code,
  );

describe.each(bothEngines)("%s:", (engine) => {
  test("append-acknowledged-when-proposed", async () => {
    const shown = await both(
      "append-acknowledged-when-proposed",
      async (cluster) => {
        const leader = await cluster.untilLeader();
        cluster.isolate(leader);
        return cluster.until(ends(cluster.node(leader).log.append([bytesOf("x")])));
      },
      { engine },
    );
    expect(shown).toEqual(["LOG_APPEND_UNKNOWN", "ok"]);
  });

  test("barrier-answer-cached", async () => {
    const shown = await both(
      "barrier-answer-cached",
      async (cluster) => {
        const { member, log } = cluster.node(cluster.follower());
        await cluster.until(log.tail());
        cluster.isolate(member);
        return cluster.until(ends(log.tail()));
      },
      { engine },
    );
    expect(shown).toEqual(["NOQUORUM", "ok"]);
  });

  test("trim-on-own-checkpoint-only", async () => {
    const shown = await both(
      "trim-on-own-checkpoint-only",
      async (cluster) => {
        const leader = await cluster.untilLeader();
        const { log } = cluster.node(leader);
        const { last } = await cluster.until(log.append([bytesOf("x"), bytesOf("y")]));
        await cluster.forMs(300);
        await cluster.until(log.trim(last));
        return cluster.group(leader).inspect().start.index === Number(last);
      },
      { engine },
    );
    expect(shown).toEqual([false, true]);
  });

  test("hard-state-not-written", async () => {
    const shown = await both(
      "hard-state-not-written",
      async (cluster) => {
        const member = cluster.follower();
        await cluster.forMs(100);
        const { term } = cluster.group(member).inspect();
        cluster.isolate(member);
        // Raft's core detects entries of a later term than its stored one.
        return cluster.restart(member).then(
          () => cluster.group(member).inspect().term === term,
          (error: Error) => error.name !== "InvariantViolation",
        );
      },
      { engine },
    );
    expect(shown).toEqual([true, false]);
  });

  test("send-after-ignored", async () => {
    const shown = await both(
      "send-after-ignored",
      async (cluster) => {
        const leader = await cluster.untilLeader();
        // The followers' disks do not answer: nothing may be acknowledged.
        for (const node of cluster.nodes.values()) if (node.member !== leader) node.wal.write = () => undefined;
        return cluster.until(ends(cluster.node(leader).log.append([bytesOf("x")])));
      },
      { engine },
    );
    expect(shown).toEqual(["LOG_APPEND_UNKNOWN", "ok"]);
  });

  test("forward-order-ignored", async () => {
    const scenario = async (cluster: TestCluster): Promise<boolean> => {
      const { log } = cluster.node(cluster.follower());
      const reading = new Reading(log);
      const texts = Array.from({ length: 30 }, (_, i) => `${i}`);
      await cluster.until(Promise.all(texts.map((text) => ends(log.append([bytesOf(text)])))));
      return JSON.stringify(reading.all) === JSON.stringify(texts);
    };
    expect(await both("forward-order-ignored", scenario, { engine, delayMsMax: 10 })).toEqual([true, false]);
  });
});

// A Multi-Paxos core commits nothing after a seal, whatever it accepts there.
test("reader-passes-seal, once the core takes something behind the seal", async () => {
  const scenario = async (cluster: TestCluster): Promise<readonly string[]> => {
    const leader = await cluster.untilLeader();
    const { log } = cluster.node(leader);
    await cluster.until(log.append([bytesOf("a")]));
    await cluster.until(log.seal());
    // The core refuses this by itself; here it does not.
    const group = cluster.group(leader) as unknown as { run(job: () => void): void; ask(...rest: unknown[]): void };
    const propose = (request: number): object => ({ type: "propose", request, records: [bytesOf("b")] });
    group.run(() => group.ask(propose, () => undefined));
    await cluster.forMs(500);
    const reading = new Reading(log, lsn(1));
    await cluster.forMs(100);
    return reading.all;
  };
  const shown = await both("reader-passes-seal", scenario, { coreFailpoint: "seal-not-final" });
  expect(shown).toEqual([["a"], ["a", "b"]]);
});
