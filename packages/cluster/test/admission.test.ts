/** Tests the name and number that a cluster gives to a joining node, and the nodes that it refuses. */
import fc from "fast-check";
import { ShardMap } from "@quipu/routing";
import { describe, expect, test } from "vitest";
import { type AdmitRequest, requireSameShards } from "../src/admin/admit-node.ts";
import type { NodeRegistry, RegisteredNode } from "../src/topology/node-registry.ts";
import { after, newTopology } from "./topology-states.ts";

const at = (host: string, port = 7381): { readonly host: string; readonly port: number } => ({ host, port });
const request = (name: string | null, host: string, port?: number): AdmitRequest => ({
  type: "admit",
  name,
  address: at(host, port),
  labels: ["zone=a"],
  featureLevelMin: 1,
  featureLevelMax: 2,
  shards: null,
});
const nodeRegistry: NodeRegistry = {
  nodes: [
    { name: "n1", node: 1, address: at("10.0.0.1"), state: "active" },
    { name: "n4", node: 3, address: at("10.0.0.3"), state: "active" },
  ],
  nextNode: 4,
};
const none = (): boolean => false;
const all = (): boolean => true;

function admit(present: NodeRegistry, { name, address, labels }: AdmitRequest, isRunning: () => boolean) {
  const from = isRunning() ? undefined : present.nodes.find((each) => each.name === name)?.address;
  const { registry = present } = after(newTopology(present), { type: "admitNode", name, address, labels, from });
  return { nodeRegistry: registry, node: registry.nodes.find((each) => each.address === address) as RegisteredNode };
}

test("a node that was meant for another cluster is refused, but not because shards were split", () => {
  const expecting = (shards: number | null): AdmitRequest => ({ ...request(null, "10.0.0.9"), shards });
  const two = ShardMap.even(2);
  expect(() => requireSameShards(expecting(4), two)).toThrow(
    "the cluster has 2 shards, not 4: --shards applies only to a new cluster",
  );
  for (const shards of [null, 2]) requireSameShards(expecting(shards), two);
  requireSameShards(expecting(4), new ShardMap(2, [...two.ranges]));
});

describe("a new node", () => {
  test("is named by its number, unless that name is taken or it has one", () => {
    expect(admit(nodeRegistry, request(null, "10.0.0.9"), all).node).toEqual({
      name: "n4-2",
      node: 4,
      address: at("10.0.0.9"),
      labels: ["zone=a"],
      state: "joining",
    });
    expect(admit({ ...nodeRegistry, nextNode: 7 }, request(null, "10.0.0.9"), all).node.name).toBe("n7");
    expect(admit(nodeRegistry, request("web9", "10.0.0.9"), all).node).toMatchObject({ name: "web9", node: 4 });
  });

  test("takes its former place if it has the same address, or the name of a node that does not run", () => {
    expect(admit(nodeRegistry, request(null, "10.0.0.3"), all)).toMatchObject({
      node: { name: "n4", node: 3 },
      nodeRegistry: { nextNode: 4, nodes: [{ node: 1 }, { node: 3 }] },
    });
    const moved = admit(nodeRegistry, request("n4", "10.0.0.8"), none);
    expect(moved.nodeRegistry.nodes.map(({ address }) => address.host)).toEqual(["10.0.0.1", "10.0.0.8"]);
  });

  test.each([
    [request("n1", "10.0.0.9"), "another node named n1 may be running at 10.0.0.1:7381"],
    [request("n7", "10.0.0.3"), "10.0.0.3:7381 is the address of n4, not of a node named n7"],
    [request(null, "127.0.0.1"), "this node is known as 127.0.0.1:7381, which is reachable only from its own machine"],
  ])("is refused: %j", (refused, text) => {
    expect(() => admit(nodeRegistry, refused, all)).toThrow(text);
  });

  test("waits while the node whose place it takes is being replaced", () => {
    const { registry = nodeRegistry } = after(newTopology(nodeRegistry), {
      type: "decommissionNode",
      node: 3,
      replacedAt: at("10.0.0.3"),
    });
    expect(() => admit(registry, request(null, "10.0.0.3"), none)).toThrow("n4 is being replaced; retry");
  });

  test("on another machine is told which node has an address that only works on its own machine", () => {
    const local: NodeRegistry = {
      nodes: [{ name: "n1", node: 1, address: at("127.0.0.1"), state: "active" }],
      nextNode: 2,
    };
    expect(() => admit(local, request(null, "10.0.0.2"), all)).toThrow("Start n1 with --advertise HOST");
  });
});

test("whatever nodes ask, and however often, names, numbers and addresses stay unique", () => {
  const requests = fc.array(
    fc.record({
      name: fc.constantFrom(null, "n1", "n2", "n3", "web"),
      host: fc.integer({ min: 1, max: 6 }),
      runs: fc.boolean(),
    }),
    { maxLength: 30 },
  );
  fc.assert(
    fc.property(requests, (asked) => {
      let present: NodeRegistry = {
        nodes: [{ name: "n1", node: 1, address: at("10.0.0.1"), state: "active" }],
        nextNode: 2,
      };
      const given = new Map<number, string>([[1, "n1"]]);
      for (const { name, host, runs } of asked) {
        try {
          const { nodeRegistry: next, node } = admit(present, request(name, `10.0.0.${host}`), () => runs);
          expect(given.get(node.node) ?? node.name).toBe(node.name);
          given.set(node.node, node.name);
          expect(admit(next, request(name, `10.0.0.${host}`), all).node).toEqual(node);
          present = next;
        } catch (error) {
          const isAddressFree = present.nodes.every(({ address }) => address.host !== `10.0.0.${host}`);
          expect(error).toMatchObject({ code: isAddressFree && runs ? "OVERLOADED" : "INVALID_ARGUMENT" });
        }
        for (const of of [
          present.nodes.map((node) => node.name),
          present.nodes.map(({ node }) => String(node)),
          present.nodes.map(({ address }) => address.host),
        ]) {
          expect(new Set(of).size).toBe(of.length);
        }
      }
    }),
    { seed: 1, numRuns: 300 },
  );
});
