/** Counts the messages of an idle cluster of many real nodes in memory, by type. */
import { decodePeerFrame } from "@quipu/protocol";
import { TestCluster } from "@quipu/simulator/testing";

export interface IdleTraffic {
  readonly nodes: number;
  readonly voters: number;
  /** Messages per second in the whole cluster. */
  readonly all: number;
  readonly byType: ReadonlyMap<string, number>;
}

const initialMembers = 3;

/** Grows a cluster to `nodes` nodes, waits until it is idle, and counts its messages for some seconds. */
export async function idleTraffic(nodes: number, seconds = 5, restMs = 45_000): Promise<IdleTraffic> {
  const cluster = new TestCluster(nodes, { shards: 1 }, initialMembers);
  for (let number = 1; number <= initialMembers; number++) void cluster.start(number);
  const isServing = (count: number): boolean =>
    cluster.hosts.slice(0, count).every(({ node }) => node?.isServing === true);
  await cluster.until(() => isServing(initialMembers));
  for (let number = initialMembers + 1; number <= nodes; number++) void cluster.start(number, true);
  await cluster.until(() => isServing(nodes), 600_000);
  const configuration = (): { readonly voters: readonly number[]; readonly learners: readonly number[] } =>
    cluster.host(1).up.metadataGroup?.inspect().configuration ?? { voters: [], learners: [] };
  await cluster.until(() => configuration().voters.length === Math.min(5, nodes - ((nodes + 1) % 2)), 600_000);
  await cluster.run(restMs);
  const counts = new Map<string, number>();
  cluster.passes = (_from, _to, frame): boolean => {
    const type = decodePeerFrame(frame)?.message.type ?? "damaged";
    counts.set(type, (counts.get(type) ?? 0) + 1);
    return true;
  };
  await cluster.run(seconds * 1000);
  const byType = new Map([...counts].map(([type, count]) => [type, Math.round(count / seconds)]));
  const all = [...byType.values()].reduce((sum, count) => sum + count, 0);
  return { nodes, voters: configuration().voters.length, all, byType };
}
