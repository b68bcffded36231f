/**
 * Adds a joining node to the node registry. A node is recognized by its address: if it repeats its request, or returns
 * with an empty disk, it gets its former name and number.
 */
import { nodeNumberMax, nodeOf } from "@quipu/consensus";
import { clusterNodesMax, formatAddress, isLoopback, isSameAddress, labelsMax, type PeerAddress } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import { z } from "zod";
import { joinReplyNodesMax } from "../metadata/bootstrap-messages.ts";
import { nodeNamed, type NodeRegistry, type RegisteredNode } from "../topology/node-registry.ts";
import { addressField, type AdminOperation, nameField } from "./operation.ts";
import { notReady, refuse } from "./refusal.ts";

/**
 * Asks the leader to admit a new node. It is sent by the node that received the join request. The new node has the
 * cluster secret.
 */
export interface AdmitRequest {
  readonly type: "admit";
  /** The name of the new node, or null to let the cluster choose one. */
  readonly name: string | null;
  readonly address: PeerAddress;
  readonly labels: readonly string[];
  readonly featureLevelMax: number;
  /** The number of shards that the new node's operator expects the cluster to have, or null if not specified. */
  readonly shards: number | null;
}

/** The time within which an admitted node is expected to become active. */
const startMsMax = 10_000;

export const admitNode: AdminOperation<AdmitRequest> = {
  type: "admit",
  fields: {
    name: nameField.nullable(),
    address: addressField,
    labels: z.array(z.string().max(128)).max(labelsMax),
    featureLevelMax: z.number().int().min(1),
    shards: z.number().int().min(1).nullable(),
  },
  runsOn: ["cluster"],
  async run(request, admin) {
    const { view } = admin.requireLeader();
    // The feature level is part of the state.
    if (!admin.node.isServing) throw notReady(admin.waitingFor?.());
    const { featureLevel } = admin.node.machine;
    if (request.featureLevelMax < featureLevel) {
      throw refuse(
        "this node runs an older version of Quipu than the cluster. Install the version that quipu status shows",
      );
    }
    requireSameShards(request, admin.node.shards.map);
    const nowMs = admin.clock.monotonicMs();
    const { running } = admin.nodes;
    const isRunning = ({ node }: RegisteredNode): boolean =>
      running.includes(node) || nowMs - (admin.admittedMs.get(node) ?? Number.NEGATIVE_INFINITY) < startMsMax;
    let admission: Admission | undefined;
    const nodeRegistry = await admin.topology.changeRegistry((present) => {
      admission = admit(present, request, isRunning);
      return admission.nodeRegistry;
    });
    const { name, node } = (admission as Admission).node;
    admin.admittedMs.set(node, nowMs);
    const nodes = nodeRegistry.nodes.map((each) => ({ name: each.name, node: each.node, ...each.address }));
    // The answer lists the new node and this leader first, and then as many other nodes as fit.
    const isFirst = (each: { readonly node: number }): boolean =>
      each.node === node || each.node === nodeOf(view.member);
    const listed = [...nodes.filter(isFirst), ...nodes.filter((each) => !isFirst(each))].slice(0, joinReplyNodesMax);
    return { text: `${name} joins as node ${node}`, admitted: { name, node, nodes: listed } };
  },
};

export interface Admission {
  readonly nodeRegistry: NodeRegistry;
  readonly node: RegisteredNode;
}

/**
 * Returns the entry of a joining node and the updated node registry. `isRunning` tells whether a registered node is
 * running; only the name of a node that is not running can be reused.
 * @throws {QuipuError} INVALID_ARGUMENT if the cluster does not accept the node.
 */
export function admit(
  nodeRegistry: NodeRegistry,
  request: AdmitRequest,
  isRunning: (node: RegisteredNode) => boolean,
): Admission {
  const { name, address } = request;
  const shown = formatAddress(address);
  const labels = request.labels.length === 0 ? {} : { labels: request.labels };
  const there = nodeRegistry.nodes.find((node) => isSameAddress(node.address, address));
  const former = name === null ? there : nodeNamed(nodeRegistry, name);
  if (there !== undefined && former !== there) {
    const removal = `If ${there.name} is gone for good, run: quipu cluster remove ${there.name}`;
    throw refuse(`${shown} is the address of ${there.name}, not of a node named ${name}. ${removal}`);
  }
  if (former !== undefined && former !== there && isRunning(former)) {
    const advice = "Start the new node with another --name, or without --name";
    throw refuse(`a node named ${former.name} is running at ${formatAddress(former.address)}. ${advice}`);
  }
  requireSameReach(nodeRegistry, address);
  if (former !== undefined) {
    const node = { name: former.name, node: former.node, address, ...labels, ...(former.isNew && { isNew: true }) };
    return {
      nodeRegistry: { ...nodeRegistry, nodes: nodeRegistry.nodes.map((each) => (each === former ? node : each)) },
      node,
    };
  }
  if (nodeRegistry.nodes.length >= clusterNodesMax)
    throw refuse(`the cluster has ${clusterNodesMax} nodes, which is the maximum`);
  const number = nodeRegistry.nextNode;
  if (number > nodeNumberMax) throw refuse(`the cluster has given out all ${nodeNumberMax} node numbers`);
  const node = { name: name ?? freeName(nodeRegistry, number), node: number, address, ...labels, isNew: true };
  return { nodeRegistry: { nodes: [...nodeRegistry.nodes, node], nextNode: number + 1 }, node };
}

/**
 * Refuses a node whose --shards differs from the cluster's, since it was probably meant for another cluster. The check
 * is skipped after a split, because nodes are still started with the original number.
 */
export function requireSameShards({ shards }: AdmitRequest, { shards: present, epoch }: ShardMap): void {
  if (shards === null || shards === present.length || epoch > 1) return;
  const what = `the cluster has ${present.length === 1 ? "1 shard" : `${present.length} shards`}, not ${shards}`;
  throw refuse(`${what}: --shards is only for a new cluster. Leave it out`);
}

/** Returns the default name, such as n4 for node 4, with a suffix if another node has that name. */
function freeName(nodeRegistry: NodeRegistry, number: number): string {
  const base = `n${number}`;
  let name = base;
  for (let suffix = 2; nodeNamed(nodeRegistry, name) !== undefined; suffix++) name = `${base}-${suffix}`;
  return name;
}

/**
 * Refuses a mix of loopback and other addresses. An address such as 127.0.0.1 works only if all nodes are on one
 * machine.
 */
function requireSameReach(nodeRegistry: NodeRegistry, address: RegisteredNode["address"]): void {
  const different = nodeRegistry.nodes.find((node) => isLoopback(node.address.host) !== isLoopback(address.host));
  if (different === undefined) return;
  const isOwn = isLoopback(address.host);
  const [wrong, who] = isOwn ? [address, "this node"] : [different.address, different.name];
  const advice = `Start ${who} with --advertise HOST, the address at which the other machines reach it`;
  throw refuse(`${who} is known as ${formatAddress(wrong)}, which only its own machine reaches. ${advice}`);
}
