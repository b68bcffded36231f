/** Adds a joining node to the node registry, and tells it its number and the other nodes. */
import { nodeOf } from "@quipu/consensus";
import { formatAddress, invariant, isSameAddress, labelsMax, type PeerAddress } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import { z } from "zod";
import { joinReplyNodesMax } from "../metadata/bootstrap-messages.ts";
import { writesOf } from "../topology/change.ts";
import { mayBeRunning } from "../topology/node-life.ts";
import { nodeNamed } from "../topology/node-registry.ts";
import { refuse, requireFeatureLevel } from "../topology/state.ts";
import type { AdminContext } from "./admin-context.ts";
import { livenessOf } from "./liveness.ts";
import { addressField, adminOperation, nameField, type RequestOf } from "./operation.ts";
import { notReady } from "./refusal.ts";

/** The time within which an admitted node is expected to become active. */
const startMsMax = 10_000;

/**
 * Asks the leader to admit a new node. It is sent by the node that received the join request. The new node has the
 * cluster secret.
 */
export const admitNode = adminOperation({
  type: "admit",
  fields: {
    /** The name of the new node, or null to let the cluster choose one. */
    name: nameField.nullable(),
    address: addressField,
    labels: z.array(z.string().max(128)).max(labelsMax),
    featureLevelMin: z.number().int().min(1),
    featureLevelMax: z.number().int().min(1),
    /** The number of shards that the new node's operator expects the cluster to have, or null if not specified. */
    shards: z.number().int().min(1).nullable(),
  },
  runsOn: ["cluster"],
  async run(request, admin) {
    const { view } = admin.requireLeader();
    if (!admin.node.isServing) throw notReady(admin.waitingFor?.());
    requireFeatureLevel(admin.topology.state, request.featureLevelMax, request.featureLevelMin);
    requireSameShards(request, admin.node.shards.map);
    if (await addsNode(request, admin)) await admin.planning()?.prepareForNode();
    const { name: asked, address, labels } = request;
    const from = await addressOfLostNamesake(request, admin);
    const { registry } = await admin.topology.change({ type: "admitNode", name: asked, address, labels, from });
    const admitted = registry?.nodes.find((each) => isSameAddress(each.address, address));
    invariant(registry !== undefined && admitted !== undefined, "an admitted node is registered");
    const { name, node } = admitted;
    admin.admittedMs.set(node, admin.clock.monotonicMs());
    const nodes = registry.nodes.map((each) => ({ name: each.name, node: each.node, ...each.address }));
    // The answer lists the new node and this leader first, and then as many other nodes as fit.
    const isFirst = (each: { readonly node: number }): boolean =>
      each.node === node || each.node === nodeOf(view.member);
    const listed = [...nodes.filter(isFirst), ...nodes.filter((each) => !isFirst(each))].slice(0, joinReplyNodesMax);
    return { text: `${name} is joining as node ${node}`, admitted: { name, node, nodes: listed } };
  },
});

export type AdmitRequest = RequestOf<typeof admitNode>;

/**
 * Returns the address of the node whose place the new one takes: it has the same name, but another address, and is down.
 * Rejects with INVALID_ARGUMENT if that node runs, and with OVERLOADED while that is unclear. The new node then retries,
 * because a replacement often starts within moments of the old node's death.
 */
async function addressOfLostNamesake(request: AdmitRequest, admin: AdminContext): Promise<PeerAddress | undefined> {
  const namesake = request.name === null ? undefined : nodeNamed(admin.topology.registry, request.name);
  if (namesake === undefined || isSameAddress(namesake.address, request.address)) return undefined;
  const { name, node, address } = namesake;
  const liveness = await livenessOf(admin, node);
  if (liveness === "running") {
    const advice = "Start the new node with a different --name, or without --name";
    throw refuse(`a node named ${name} is already running at ${formatAddress(address)}. ${advice}`);
  }
  // A node that is still starting has no links yet.
  const isNew = admin.clock.monotonicMs() - (admin.admittedMs.get(node) ?? -Infinity) < startMsMax;
  if (liveness !== "down" || isNew) throw mayBeRunning(namesake);
  return address;
}

/** Returns true if the admission adds a node, and throws if it will be refused. No other may change the shards. */
async function addsNode({ name, address, labels }: AdmitRequest, { topology }: AdminContext): Promise<boolean> {
  await topology.sync();
  const { state } = topology;
  if (name !== null && nodeNamed(state.registry, name) !== undefined) return false;
  const { registry } = writesOf(state, { type: "admitNode", name, address, labels });
  return registry?.nodes.length === state.nodes.length + 1;
}

/**
 * Refuses a node whose --shards differs from the cluster's, since it was probably meant for another cluster. The check
 * is skipped after a split, because nodes are still started with the original number.
 */
export function requireSameShards({ shards }: AdmitRequest, { shards: present, epoch }: ShardMap): void {
  if (shards === null || shards === present.length || epoch > 1) return;
  const what = `the cluster has ${present.length === 1 ? "1 shard" : `${present.length} shards`}, not ${shards}`;
  throw refuse(`${what}: --shards applies only to a new cluster. Omit it`);
}
