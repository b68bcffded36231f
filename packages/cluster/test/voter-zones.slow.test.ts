/** The votes of the groups that are on every node are spread over zones, such as machines with several nodes. */
import { nodeOf } from "@quipu/consensus";
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

const machineOf = (node: number): number => Math.ceil(node / 3);

test.each(["raft", "multi-paxos"] as const)(
  "%s: nodes that join machine by machine get one vote for each, and survive the loss of the first",
  async (initialEngine) => {
    const cluster = new TestCluster(7, { initialEngine }, 5);
    for (const { number } of cluster.hosts) void cluster.start(number, number > 5);
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    const nodes = cluster.hosts.map(({ number: node }) => ({
      ...{ node, name: `n${node}`, address: { host: "localhost", port: node } },
      state: "active" as const,
      labels: [`zone=${machineOf(node)}`],
    }));
    const { up } = cluster.host(7);
    await cluster.result(up.topology?.initialize({ registry: { nodes, nextNode: 8 } }));
    await cluster.run(15_000);
    for (const group of [up.metadataGroup, up.logGroup]) {
      expect(
        group?.configuration.voters.map((voter) => machineOf(nodeOf(voter))).sort((left, right) => left - right),
      ).toEqual([1, 2, 3]);
    }
    for (const node of [1, 2, 3]) cluster.crash(node);
    expect(await cluster.add(7, "a")).toBe("1:1");
  },
);
