/** Real processes on a partly broken network: two nodes that cannot reach each other, and links that damage bytes. */
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { checkHistory } from "@quipu/simulator";
import { runChaos } from "@quipu/testkit/chaos/chaos";
import { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { cutBetween, type Fault, faults } from "@quipu/testkit/chaos/faults";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { expect, test } from "vitest";

const directory = temporaryDirectory();

/** An election takes about a second, more on a busy machine. Without a relay, each request would fail after 10 s. */
const serviceMsMax = 5_000;

async function increments(node: LocalNode): Promise<number> {
  const startMs = performance.now();
  const reply = await RawConnection.askOnce(node.server.respPort, "INCR", "orders");
  expect(typeof reply, JSON.stringify(reply)).toBe("number");
  expect(performance.now() - startMs, `through ${node.name}`).toBeLessThan(serviceMsMax);
  return reply as number;
}

test(
  "two nodes that cannot reach each other both serve clients and accept requests of operators",
  { timeout: 180_000 },
  async () => {
    const cluster = await ChaosCluster.start(`${directory}/half`, 3);
    try {
      await cluster.whenWhole();
      const leader = await cluster.leader();
      const [other, third] = cluster.nodes.filter((node) => node !== leader) as [LocalNode, LocalNode];
      let count = 0;
      for (const state of ["hole", "cut"] as const) {
        cutBetween(cluster, leader, other, state);
        for (let round = 0; round < 3; round++) {
          for (const node of [other, leader, third]) expect(await increments(node)).toBe(++count);
        }
        await cluster.until("the leader's way", async () => {
          const status = await cluster.status(other);
          const seen = status?.cluster?.nodes.find(({ name }) => name === leader.name);
          return seen?.through === third.name && seen.isReachable && status?.ready === true ? true : undefined;
        });
        const answer = await fetch(`${other.server.httpUrl}/v1/cluster/requests`, {
          method: "POST",
          headers: { "content-type": "application/json" },
          body: JSON.stringify({ type: "transferLeadership", to: leader.name }),
        });
        expect(await answer.text()).toContain(`${leader.name} is already the leader`);
        await cluster.heal();
        await cluster.until("the direct way", async () => {
          const nodes = (await cluster.status(other))?.cluster?.nodes;
          return nodes?.every(({ through }) => through === null) === true ? true : undefined;
        });
        await cluster.whenWhole();
      }
      expect(await cluster.whenEqual()).toMatch(/^[0-9a-f]{16}$/);
      expect(cluster.surprises).toEqual([]);
    } finally {
      await cluster.dispose();
    }
  },
);

test(
  "damaged bytes on the links cause no lost or wrong data, and the cluster recovers",
  { timeout: 240_000 },
  async () => {
    const lines: string[] = [];
    const series = ["damaged links", "damaged links", "two nodes do not hear each other", "damaged links"];
    const result = await runChaos({
      directory: `${directory}/damaged`,
      seed: 3,
      seconds: 25,
      nodes: 3,
      print: (line) => void lines.push(line),
      series: series.map((name) => faults.find((fault) => fault.name === name) as Fault),
    });
    expect(result.problems, lines.join("\n")).toEqual([]);
    expect(result.events.map(({ what }) => what)).toEqual(series);
    expect(result.acknowledged).toBeGreaterThan(100);
    expect(checkHistory(result.history, { initial: null })).toEqual({ type: "linearizable" });
  },
);
