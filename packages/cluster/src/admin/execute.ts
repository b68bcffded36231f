/** Validates admin requests, and executes them with the operation of their type. */
import { hasCode, invariant, sleep, waitUntil } from "@quipu/core";
import { z } from "zod";
import { refuse } from "../topology/state.ts";
import type { AdminContext, NodeKind } from "./admin-context.ts";
import { admitNode } from "./admit-node.ts";
import type { ClusterAnswer } from "./answer.ts";
import { type AdminOperation, type RequestOf } from "./operation.ts";
import { shardCopy } from "./recover-shard.ts";
import { howToFormCluster } from "./refusal.ts";
import { featureLevels } from "./upgrade.ts";
import { replicaProgress } from "./void-command.ts";
import * as exported from "./operations.ts";

type AnyOperation = AdminOperation<{ readonly type: string }>;

/** The exported requests that only nodes send to each other. */
type NodeRequest = RequestOf<typeof replicaProgress | typeof shardCopy | typeof featureLevels>;
const ofNodes: readonly string[] = [replicaProgress.type, shardCopy.type, featureLevels.type];

/** A request that operators may send. */
export type ClusterRequest = Exclude<RequestOf<(typeof exported)[keyof typeof exported]>, NodeRequest>;

/** A request of an operator, or one that only nodes send to each other. */
export type LeaderRequest = ClusterRequest | RequestOf<typeof admitNode> | NodeRequest;

const operations = Object.values<unknown>(exported).filter(
  (each): each is AnyOperation => each instanceof Object && "runsOn" in each,
);
const ofOperators = operations.filter(({ type }) => !ofNodes.includes(type));
const all: readonly AnyOperation[] = [...operations, admitNode];

function schemaOf<Request>(list: readonly AnyOperation[]): z.ZodType<Request, Request> {
  const options = list.map(({ type, fields }) => z.object({ type: z.literal(type), ...fields }));
  // The types of the requests follow from these schemas, but a list loses that connection.
  return z.discriminatedUnion("type", options as [(typeof options)[number]]) as unknown as z.ZodType<Request, Request>;
}

export const clusterRequestSchema: z.ZodType<ClusterRequest, ClusterRequest> = schemaOf<ClusterRequest>(
  ofOperators,
).meta({ id: "ClusterRequest" });
export const leaderRequestSchema: z.ZodType<LeaderRequest> = schemaOf<LeaderRequest>(all);

/** The reason why a kind of node does not run an operation. */
const refusals: Readonly<Record<NodeKind, string>> = {
  cluster: "a cluster with the built-in log does not support this request",
  single: `this is a single server, so other nodes cannot join it: ${howToFormCluster}`,
  datastore:
    "this cluster runs on a datastore, which manages its log and membership. To add or remove a node, start or stop its process. To move the data, use a standby or a restore",
};

/** The longest wait for a new leader. An election takes less time if there is a majority. */
const election = { timeoutMs: 2_000, pollMs: 5 };

/**
 * Executes a request on this node. Rejects with OVERLOADED (definite) if it needs the leader and this node does not
 * lead, and with INVALID_ARGUMENT if it is not for this kind of node.
 */
export async function execute(request: LeaderRequest, admin: AdminContext): Promise<ClusterAnswer> {
  const operation = all.find(({ type }) => type === request.type);
  invariant(operation !== undefined, `there is no admin operation ${request.type}`);
  if (!operation.runsOn.includes(admin.kind)) throw refuse(refusals[admin.kind]);
  try {
    return await operation.run(request, admin);
  } catch (error) {
    // The cluster may change its leader by itself, for example after an engine switch. Forward the request, so that
    // the operator need not repeat it.
    const mayGoOn =
      operation.isResumable === true && admin.kind !== "datastore" && hasCode(error, "OVERLOADED", "NOQUORUM");
    if (!mayGoOn || !(await hasSuccessor(admin))) throw error;
    return await admin.askLeader(request);
  }
}

/** Waits for a leader to be known, and returns true if it is another node. */
async function hasSuccessor({ clock, node }: AdminContext): Promise<boolean> {
  // Pause before the first check too: for a moment, two nodes may each believe that the other one leads.
  await sleep(clock, election.pollMs);
  const isKnown = await waitUntil(clock, election, () => node.metadataGroup?.leadership.leader !== undefined);
  return isKnown && node.metadataGroup?.leadership.role !== "leader";
}
