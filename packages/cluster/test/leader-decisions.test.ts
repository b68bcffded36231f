/** A decision that comes alone, as over HTTP, is written by the leader of its shard, whichever node is asked. */
import { type PlansFile, SeededRandom } from "@quipu/core";
import { changeRules, type RequestHandler, submit } from "@quipu/shard";
import { PlacedCluster } from "@quipu/simulator/testing";
import { type Admit, verdictOf, withPlans } from "@quipu/state";
import { expect, onTestFinished, test } from "vitest";
import { ClusterHandler } from "../src/mod.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const plans: PlansFile = { default: "free", plans: { free: { used: { meter: "requests", max: 3 } } } };

/** The customer is on shard 1, which node 1 leads. */
async function withCustomer(nodes = 3) {
  const cluster = new PlacedCluster(nodes);
  await cluster.startAll();
  const { clock } = cluster;
  const handlers = cluster.hosts.map(({ up: node, number }) => {
    const opened = new ClusterHandler({ node, clock, random: new SeededRandom(number), protocol: "two" });
    onTestFinished(() => opened.close());
    return opened;
  });
  const handlerOf = (node: number): RequestHandler => (handlers[node - 1] as ClusterHandler).handler;
  const port = { clock, replica: handlerOf(1), transactions: handlers[0]?.transactions };
  await cluster.result(changeRules(port, { database: 0, change: (rules) => withPlans(rules, 0, plans) }));
  await cluster.elect(1, 1);
  await cluster.run(200);
  const key = bytes(`api:{${Array.from("abcdefgh").find((name) => cluster.shardOf(name) === 1)}}`);
  const ask = (node: number, id: string): Promise<string> => {
    const meters = [{ name: bytes("requests"), known: 1, estimate: null, used: null }];
    const fields = { database: 0, key, id: bytes(id), meters, attributes: [], bornAtMs: null, lifetimeMs: 5_000 };
    return submit(handlerOf(node), { type: "admit", ...fields } satisfies Admit).then(
      ({ outcome }) => verdictOf(outcome),
      (error: { code: string }) => error.code,
    );
  };
  const admit = (node: number, ...ids: string[]) => cluster.result(Promise.all(ids.map((id) => ask(node, id))));
  return { cluster, ask, admit };
}

test("the leader writes the decisions of a follower, and of a node without a replica", async () => {
  const { cluster, admit } = await withCustomer(4);
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  await cluster.elect(1, 1);
  const { machine } = cluster.host(1).up.shards.handler(1);
  const recordsOfOthers = (): number[] =>
    [2, 4].map((node) => {
      const [member, isRemote] = [cluster.host(node).up.member, node === 4];
      return machine?.lastNumber(member, machine.currentIncarnation(member, isRemote), isRemote) ?? NaN;
    });
  const before = recordsOfOthers();
  expect(await admit(2, "a", "b")).toEqual(["ALLOWED", "ALLOWED"]);
  expect(await admit(4, "c", "d")).toEqual(["ALLOWED", "NEVER"]);
  expect(recordsOfOthers()).toEqual(before);
  cluster.allFine();
});

test("a decision whose leader dies before it answers is admitted, and counts once", async () => {
  const { cluster, ask, admit } = await withCustomer();
  await admit(2, "a");
  const replies = cluster.holdFrames({ type: "shardReply", from: 1 });
  const asked = ask(2, "b");
  await cluster.until(() => replies.messages.length > 0);
  cluster.crash(1);
  replies.drop();
  expect(await cluster.result(asked)).toBe("ALLOWED");
  expect(await admit(2, "c", "d")).toEqual(["ALLOWED", "NEVER"]);
});

test("a refusal is in doubt while the leader may still get its copy", async () => {
  const { cluster, admit } = await withCustomer();
  await admit(2, "a", "b", "c");
  const requests = cluster.holdFrames({ type: "shardRequest", from: 2 });
  expect(await admit(2, "d")).toEqual(["INDOUBT"]);
  requests.release();
  expect(await admit(2, "d")).toEqual(["NEVER"]);
});
