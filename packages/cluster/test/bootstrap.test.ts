/** Cases of a bootstrap, and their messages for operators. The simulator runs bootstraps under faults. */
import { expect, test } from "vitest";
import { parseBootstrapMessage } from "../src/metadata/bootstrap-messages.ts";
import { BootstrapWorld } from "./bootstrap-world.ts";

const three = ["n1", "n2", "n3"];

test("no cluster is bootstrapped while a listed node is down, and that node is named", async () => {
  const world = new BootstrapWorld({ seed: 1, names: three });
  for (const name of ["n1", "n2"]) world.start(world.host(name));
  await world.run(10_000);
  expect(world.hosts.every(({ membership }) => membership === undefined)).toBe(true);
  expect(world.host("n1").waiting).toContain("a response from n3");
  world.start(world.host("n3"));
  await world.until(() => world.hosts.every(({ membership }) => membership?.origin === "bootstrapped"));
});

test("a node that crashes after it has accepted the cluster is one of its initial members", async () => {
  const world = new BootstrapWorld({ seed: 1, names: three });
  const [coordinator, other] = [world.host("n1"), world.host("n2")];
  for (const host of world.hosts) world.start(host);
  await world.until(() => coordinator.membership !== undefined);
  expect(other.membership).toBeUndefined();
  world.crash(other);
  world.start(other);
  await world.until(() => other.membership !== undefined);
  expect(other.membership).toMatchObject({ origin: "bootstrapped", bootstrap: { type: "create" } });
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
  both.host("n1").disk = world.host("n1").disk;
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
  bad.push({ type: "answer", question: 1, names: ["a"], status: { state: "member", cluster: 1, number: 0 } });
  bad.push({
    type: "answer",
    question: 1,
    names: Array.from({ length: 99 }, (_, i) => `n${i}`),
    status: { state: "empty" },
  });
  for (const value of bad) expect(parseBootstrapMessage(value)).toBeUndefined();
});
