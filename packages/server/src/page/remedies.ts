/** Suggests the commands that repair a node or its cluster. node-health.ts describes the problem itself. */
import type { NodeStatus } from "@quipu/cluster";
import type { HealthSection, Remedy } from "@quipu/page";
import { healthOf, warningsOfStatus } from "quipudb-client/admin";

export function healthSection(status: NodeStatus): HealthSection {
  const { acceptsChanges, sentence } = healthOf(status);
  const isWhole = (status.cluster?.nodes ?? []).every(
    ({ isReachable, isReady, through }) => isReachable && isReady && through === null,
  );
  const level = !acceptsChanges ? "bad" : isWhole && warningsOfStatus(status).length === 0 ? "good" : "warning";
  return { level, sentence, remedies: remediesOf(status) };
}

function remediesOf({ follows, cluster, overloaded }: NodeStatus): readonly Remedy[] {
  if (follows !== undefined && follows.problem !== null && !follows.isTakingOver) {
    return [
      { when: "If the other cluster is lost for good", command: "quipu cluster promote-standby", asksNode: true },
    ];
  }
  // This node was removed, so nothing is wrong with the nodes that it cannot reach.
  if (cluster?.removal !== undefined) return [];
  const away = (cluster?.nodes ?? []).filter(({ isReachable }) => !isReachable);
  if (away.length > 0) {
    const starts = away.map(({ name }) => {
      const when = `On the machine of ${name}, with the settings of its last start`;
      return { when, command: "quipu start --data DIR", asksNode: false };
    });
    // Only a majority can admit a replacement node.
    if (lacksMajority(cluster)) return [...starts, recovery];
    return away.flatMap(({ name }, index) => {
      const when = `If the machine or disk of ${name} is lost`;
      return [...starts.slice(index, index + 1), { when, command: `quipu cluster replace ${name}`, asksNode: true }];
    });
  }
  if (!overloaded) return [];
  return [{ when: "To see which limit is reached", command: "quipu status --output json", asksNode: true }];
}

const recovery: Remedy = {
  when: "If the disks of most nodes are lost for good: stop the node with the newest copy; this shows what you would lose",
  command: "quipu cluster recover --data DIR",
  asksNode: false,
};

function lacksMajority(cluster: NodeStatus["cluster"]): boolean {
  const voters = (cluster?.nodes ?? []).filter(({ standing }) => standing === "voter");
  return voters.filter(({ isReachable }) => isReachable).length * 2 <= voters.length;
}
