/** A large cluster on a datastore sends periodic frames only between near nodes (docs/design/membership.md#joining). */
import { decodePeerFrame } from "@quipu/protocol";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

test("of twelve nodes, nine talk to all, and an evicted one is replaced", async () => {
  const hosts = Array.from({ length: 12 }, (_, at) => at + 1);
  const cluster = new DatastoreCluster(hosts.length);
  await cluster.startEach(...hosts);
  const receiversOfLast = async (): Promise<number[]> => {
    await cluster.run(2_500);
    const receivers = new Set<number>();
    cluster.passes = (from, to, frame) => {
      const { type } = (decodePeerFrame(frame) ?? expect.unreachable()).message;
      if (from === 12 && (type === "links" || type === "wallTime")) receivers.add(to);
      return true;
    };
    await cluster.run(1_100);
    return hosts.filter((host) => receivers.has(host));
  };
  expect(await receiversOfLast()).toEqual(hosts.slice(0, 9));

  // The hashes of the nine are a majority for a node that hears no others.
  await cluster.count(12, "visits");
  const { machine, openShard } = cluster.host(12).up;
  const position = machine.appliedLsn;
  await cluster.until(() => (openShard?.status.agreement.comparedUpTo ?? 0) >= position, 5_000);

  cluster.lose(2);
  await cluster.until(() => cluster.registered(12).length === 11, 8_000);
  expect(await receiversOfLast()).toEqual([1, ...hosts.slice(2, 10)]);
  cluster.allFine();
});
