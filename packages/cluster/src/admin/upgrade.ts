/** Reports the state of an upgrade, and finishes it by raising the cluster's feature level (docs/operate/upgrades.md). */
import { nodeOf } from "@quipu/consensus";
import { QuipuError, sleep, withTimeout } from "@quipu/core";
import { z } from "zod";
import type { NodeLevels } from "../controllers/feature-level-controller.ts";
import { nodeNumbered } from "../topology/node-registry.ts";
import { refuse } from "../topology/state.ts";
import type { AdminContext } from "./admin-context.ts";
import type { ClusterAnswer } from "./answer.ts";
import { adminOperation } from "./operation.ts";

/** Asks a node for its feature levels. It first brings the cluster's level into force, as far as it knows that. */
export const featureLevels = adminOperation({
  type: "featureLevels",
  fields: {},
  runsOn: ["cluster", "datastore"],
  run: async (_, { node, risk }) => ({ text: "", levels: { ...(await node.applyFeatureLevel()), risk } }),
});

const answerMsMax = 3_000;
const pollMs = 50;

export const upgrade = adminOperation({
  type: "upgrade",
  fields: {
    /** True to finish the upgrade, after which no node can be rolled back. False only reports its state. */
    isFinish: z.boolean(),
  },
  runsOn: ["cluster", "single", "datastore"],
  isResumable: true,
  async run({ isFinish }, admin) {
    const untilMs = admin.deadlineMs();
    admin.requireInCharge();
    await admin.topology.sync();
    const nodes = await levelsOfNodes(admin);
    const current = admin.topology.featureLevel;
    const level = Math.max(current, ...nodes.map(({ max = 0 }) => max));
    const obstacle = obstacleTo(level, nodes, admin);
    if (level === current) {
      if (isFinish) await untilInForce(level, admin, untilMs);
      const which = obstacle === undefined ? "its nodes support" : "the responding nodes support";
      return {
        text: `There is no upgrade to finish: the cluster is at feature level ${level}, the highest that ${which}.`,
      };
    }
    if (!isFinish) {
      const next =
        obstacle ??
        "All nodes are ready. Standby clusters are not checked: upgrade them too, then run: quipu cluster upgrade --finish";
      return {
        text: `An upgrade from feature level ${current} to ${level} is in progress and can still be rolled back. ${next}`,
      };
    }
    if (obstacle !== undefined) throw refuse(`the upgrade cannot be finished yet. ${obstacle}`);
    await admin.topology.change({ type: "raiseFeatureLevel", level });
    await untilInForce(level, admin, untilMs);
    return {
      text: `The upgrade is finished: the cluster is at feature level ${level}. Older versions can no longer start.`,
    };
  },
});

/** The levels are undefined if they are unknown. */
interface NodeAnswer extends Partial<Record<keyof NodeLevels, number | undefined>> {
  readonly name: string;
  /** See `ExposurePort.risk`. */
  readonly risk?: string | undefined;
}

/** Asks the nodes, because a report may be from before a rollback. */
function levelsOfNodes({ node, topology, peers, clock, nameOf, risk }: AdminContext): Promise<readonly NodeAnswer[]> {
  const ask = async (number: number): Promise<ClusterAnswer["levels"]> => {
    if (number === nodeOf(node.member)) return { ...(await node.applyFeatureLevel()), risk };
    const member = node.reachable.find((each) => nodeOf(each) === number);
    const asked = member === undefined ? undefined : peers.ask(member, { type: featureLevels.type });
    const levels = asked?.then((answer) => answer.levels).catch(() => undefined);
    return levels && (await withTimeout(clock, answerMsMax, levels));
  };
  return Promise.all(
    topology.state.nodes.map(async (number) => ({
      name: nameOf(number),
      // Nodes in a datastore may have no links to each other.
      max: nodeNumbered(topology.registry, number)?.process?.featureLevelMax,
      ...(await ask(number)),
    })),
  );
}

/** Returns what the operator has to do before the cluster can have this level, if anything. */
function obstacleTo(level: number, nodes: readonly NodeAnswer[], { kind }: AdminContext): string | undefined {
  const names = (list: readonly NodeAnswer[]): string => list.map(({ name }) => name).join(", ");
  const older = nodes.filter(({ max = level }) => max < level);
  // Without a link, the registry does not tell an old node from one that is at risk.
  const unasked = older.some(({ inForce }) => inForce === undefined)
    ? ", with TLS and a cluster secret or --insecure"
    : "";
  if (older.length > 0) return `Install the new version on ${names(older)}${unasked}`;
  const atRisk = nodes.filter(({ risk }) => risk !== undefined);
  if (atRisk[0] !== undefined)
    return `Restart ${names(atRisk)} with other settings. On ${atRisk[0].name}, ${atRisk[0].risk}`;
  const silent = nodes.filter(({ max }) => max === undefined);
  if (silent.length === 0) return undefined;
  const advice =
    kind === "datastore" ? "Retry in a moment" : "Start it with the new version, or remove it from the cluster";
  return `No response from ${names(silent)}. ${advice}`;
}

/** Waits until the level is in force on the nodes that answer. The others catch up when they return. */
async function untilInForce(level: number, admin: AdminContext, untilMs: number): Promise<void> {
  for (; ; await sleep(admin.clock, pollMs)) {
    const behind = (await levelsOfNodes(admin)).find(({ inForce = level }) => inForce < level);
    if (behind === undefined) return;
    if (admin.clock.monotonicMs() < untilMs) continue;
    const state = `the cluster is at feature level ${level}, but that level is not in effect on ${behind.name} yet (run quipu status there for details)`;
    throw new QuipuError("INDOUBT", `${state}. Run the command again to keep waiting`);
  }
}
