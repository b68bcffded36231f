/** Tests the addresses that a node uses for its peers when the node registry and its own list differ. */
import { beforeEach, describe, expect, test } from "vitest";
import { PeerAddresses } from "../src/peers/peer-addresses.ts";
import type { NodeRegistry } from "../src/topology/node-registry.ts";

const at = (port: number): { readonly host: string; readonly port: number } => ({ host: "10.0.0.1", port });
const registry = (...nodes: readonly (readonly [name: string, port: number])[]): NodeRegistry => ({
  nodes: nodes.map(([name, port], index) => ({ name, node: index + 1, address: at(port), state: "active" })),
  nextNode: nodes.length + 1,
});

describe("addresses", () => {
  let nowMs = 0;
  let addresses: PeerAddresses;
  const listed = new Map([
    ["n1", at(1)],
    ["n2", at(2)],
    ["n3", at(3)],
  ]);
  beforeEach(() => {
    nowMs = 0;
    addresses = new PeerAddresses("n1", listed, { monotonicMs: () => nowMs });
  });
  const choose = (known: NodeRegistry | undefined, ...reachable: readonly string[]): unknown =>
    [...addresses.choose(known?.nodes ?? addresses.listed, (name) => reachable.includes(name))].map(
      ([name, { port }]) => `${name}=${port}`,
    );

  test("come from the command line until there is a node registry", () => {
    expect(choose(undefined)).toEqual(["n2=2", "n3=3"]);
    expect(choose(registry(["n1", 1], ["n2", 2], ["n4", 4]))).toEqual(["n2=2", "n4=4"]);
  });

  test("are tried in turn if a node is not at its address in the node registry", () => {
    const known = registry(["n1", 1], ["n2", 22]);
    expect(choose(known)).toEqual(["n2=22"]);
    nowMs = 1_999;
    expect(choose(known)).toEqual(["n2=22"]);
    nowMs = 2_000;
    expect(choose(known)).toEqual(["n2=2"]);
    nowMs = 4_000;
    expect(choose(known)).toEqual(["n2=22"]);
  });

  test("an address that works stays in use, also when the node registry changes to it", () => {
    const known = registry(["n1", 1], ["n2", 22]);
    choose(known);
    nowMs = 2_000;
    expect(choose(known)).toEqual(["n2=2"]);
    nowMs = 60_000;
    expect(choose(known, "n2")).toEqual(["n2=2"]);
    expect(choose(registry(["n1", 1], ["n2", 2]), "n2")).toEqual(["n2=2"]);
  });

  test("a node that moves to an unlisted address is found", () => {
    expect(choose(registry(["n1", 1], ["n2", 2]), "n2")).toEqual(["n2=2"]);
    expect(choose(registry(["n1", 1], ["n2", 99]), "n2")).toEqual(["n2=2"]);
    nowMs = 2_000;
    expect(choose(registry(["n1", 1], ["n2", 99]))).toEqual(["n2=99"]);
  });
});
