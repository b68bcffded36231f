/**
 * Bootstrap and joining: seeded combinations of crashes, lost disks and a bad network; and the messages for operators.
 */
import type { BootstrapFailpoint } from "@quipu/shard";
import { describe, expect, test } from "vitest";
import { parseBootstrapMessage } from "../src/metadata/bootstrap-messages.ts";
import { BootstrapWorld } from "./bootstrap-world.ts";

const three = ["n1", "n2", "n3"];

interface Chaos {
  readonly seed: number;
  readonly wipes: boolean;
  readonly failpoint?: BootstrapFailpoint;
}

/**
 * Tracks which disks have become initial members of which cluster. Throws if two disks have the same vote, or one disk
 * has two.
 */
class Votes {
  readonly #diskOf: Map<string, string> = new Map();
  readonly #clusterOf: Map<string, number> = new Map();

  look(world: BootstrapWorld): void {
    for (const { membership, name, wipes } of world.hosts) {
      if (membership?.bootstrap.type !== "create") continue;
      const disk = `${name}/${wipes}`;
      const vote = `node ${membership.node} of ${membership.cluster}`;
      const [voter, cluster] = [this.#diskOf.get(vote) ?? disk, this.#clusterOf.get(disk) ?? membership.cluster];
      if (voter !== disk) throw new Error(`${vote} is ${voter} and ${disk}`);
      if (cluster !== membership.cluster) throw new Error(`${disk} bootstrapped ${cluster} and ${membership.cluster}`);
      this.#diskOf.set(vote, disk);
      this.#clusterOf.set(disk, membership.cluster);
    }
  }
}

async function chaos({ seed, wipes, failpoint }: Chaos): Promise<BootstrapWorld> {
  const world = new BootstrapWorld({ seed, names: three, lost: 25, delayMsMax: 600, failpoint });
  const { random } = world;
  const votes = new Votes();
  for (let step = 0; step < 60; step++) {
    const host = world.hosts[random.below(3)] as BootstrapWorld["hosts"][number];
    if (host.incarnation === undefined) world.start(host);
    else if (random.chance(1, 4)) world.crashAfter(host, random.below(24));
    else if (random.chance(1, 8)) world.crash(host);
    else if (wipes && random.chance(1, 16)) world.wipe(host);
    await world.run(100);
    votes.look(world);
  }
  world.lost = 0;
  for (const host of world.hosts) {
    host.disk.fault = undefined;
    if (host.incarnation === undefined) world.start(host);
  }
  await world.until(() => {
    votes.look(world);
    return world.hosts.every(({ membership }) => membership !== undefined);
  });
  for (const { error } of world.hosts) expect(error).toBeUndefined();
  expect(new Set(world.hosts.map(({ membership }) => membership?.cluster)).size).toBe(1);
  expect(world.hosts.map(({ membership }) => membership?.node)).toEqual([1, 2, 3]);
  // Every node that kept its disk must be an initial member, otherwise the cluster would start without a majority.
  for (const host of world.hosts)
    if (host.wipes === 0 && !wipes) expect(host.membership?.bootstrap.type).toBe("create");
  return world;
}

describe("three nodes create one cluster", () => {
  test("despite crashes at any moment and a network that loses, repeats and delays messages", async () => {
    for (let seed = 1; seed <= 40; seed++) await chaos({ seed, wipes: false });
  });

  test("despite lost disks, and no vote is given twice", async () => {
    for (let seed = 101; seed <= 140; seed++) await chaos({ seed, wipes: true });
  });

  for (const failpoint of ["commit-before-all-accepted", "accept-not-durable", "empty-disk-bootstraps"] as const) {
    test(`these checks see the bug ${failpoint}`, async () => {
      const wipes = failpoint === "empty-disk-bootstraps";
      const found: string[] = [];
      for (let seed = 101; seed <= 140 && found.length === 0; seed++) {
        await chaos({ seed, wipes, failpoint }).catch((error: unknown) => found.push(`${seed}: ${String(error)}`));
      }
      expect(found).toHaveLength(1);
      expect(found[0]).toMatch(wipes ? /is n\d\/\d and n\d/ : /create/);
    });
  }
});

test("no cluster is bootstrapped while a listed node is down, and that node is named", async () => {
  const world = new BootstrapWorld({ seed: 1, names: three });
  for (const name of ["n1", "n2"]) world.start(world.host(name));
  await world.run(10_000);
  expect(world.hosts.every(({ membership }) => membership === undefined)).toBe(true);
  expect(world.host("n1").waiting).toContain("an answer from n3");
  world.start(world.host("n3"));
  await world.until(() => world.hosts.every(({ membership }) => membership?.origin === "bootstrapped"));
});

test("an initial member that lost its disk joins with any settings; one that kept it is a member at once", async () => {
  const world = new BootstrapWorld({ seed: 2, names: three });
  for (const host of world.hosts) world.start(host);
  await world.until(() => world.hosts.every(({ membership }) => membership !== undefined));
  const cluster = world.host("n2").membership?.cluster;
  world.wipe(world.host("n1"));
  world.crash(world.host("n3"));
  for (const name of ["n1", "n3"]) world.start(world.host(name));
  await world.until(() => world.hosts.every(({ membership }) => membership !== undefined));
  expect(world.host("n1").membership).toEqual({ cluster, node: 1, bootstrap: { type: "join" }, origin: "joined" });
  expect(world.host("n3").membership).toMatchObject({ cluster, node: 3, origin: "member" });
});

test("a node that is not in the node registry gets instructions how to add it", async () => {
  const world = new BootstrapWorld({ seed: 3, names: ["n1"] });
  world.start(world.host("n1"));
  await world.until(() => world.host("n1").membership !== undefined);
  const both = new BootstrapWorld({ seed: 3, names: ["n1", "n9"] });
  Object.assign(both.host("n1"), { disk: world.host("n1").disk, store: world.host("n1").store });
  // The cluster only knows the names with which it was bootstrapped.
  both.start(both.host("n1"));
  await both.until(() => both.host("n1").membership !== undefined);
  const { handler } = both.host("n1").incarnation as { handler: unknown };
  expect(handler).toBeDefined();
  const answers: unknown[] = [];
  const { BootstrapResponder } = await import("../src/mod.ts");
  const incarnation = both.host("n1").incarnation as NonNullable<(typeof both.hosts)[number]["incarnation"]>;
  const link = {
    name: "n1",
    names: ["n1"],
    onMessage: (next: (from: string, message: unknown) => void) => void (incarnation.handler = next),
    send: (to: string, message: unknown) => {
      answers.push(message);
      both.host(to).incarnation?.handler?.("n1", message);
    },
  };
  new BootstrapResponder({ link, cluster: 5, numberOf: () => undefined });
  both.start(both.host("n9"));
  await both.until(() => both.host("n9").error !== undefined);
  expect(both.host("n9").error).toMatchObject({
    code: "INVALID_CONFIGURATION",
    message: expect.stringContaining("no node named n9. To join it, start this node with --join") as unknown,
  });
});

test("if the nodes have different lists, these are reported and no cluster is bootstrapped", async () => {
  const world = new BootstrapWorld({ seed: 4, names: three });
  world.start(world.host("n1"));
  world.start(world.host("n2"), ["n1", "n2"]);
  world.start(world.host("n3"));
  await world.run(5_000);
  expect(world.host("n1").waiting).toContain("n2 was started with n1, n2, this node with n1, n2, n3");
  expect(world.hosts.every(({ membership }) => membership === undefined)).toBe(true);
});

test("no message of another node causes an exception", () => {
  const sound = {
    type: "propose",
    expects: 0,
    proposal: { cluster: 1, coordinator: "a", names: ["a", "b"] },
  };
  expect(parseBootstrapMessage(sound)).toEqual(sound);
  const bad: unknown[] = [
    null,
    1,
    "x",
    [],
    {},
    { type: "ask" },
    { type: "ask", question: -1 },
    { type: "accepted", cluster: 0 },
  ];
  bad.push({ ...sound, proposal: { ...sound.proposal, names: ["b", "a"] } });
  bad.push({ ...sound, proposal: { ...sound.proposal, coordinator: "c" } });
  bad.push({ ...sound, expects: 2 ** 48 });
  bad.push({ type: "answer", question: 1, names: ["a"], standing: { state: "member", cluster: 1, number: 0 } });
  bad.push({
    type: "answer",
    question: 1,
    names: Array.from({ length: 99 }, (_, i) => `n${i}`),
    standing: { state: "empty" },
  });
  for (const value of bad) expect(parseBootstrapMessage(value)).toBeUndefined();
});
