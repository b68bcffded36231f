/** The operations that add a node, change its address, make it a voter, and replace its machine. */
import { nodeNumberMax, nodeOf } from "@quipu/consensus";
import { clusterNodesMax, formatAddress, isSameAddress, type PeerAddress } from "@quipu/core";
import { z } from "zod";
import { nodeNamed, type NodeRegistry, unknownNodeText } from "../topology/node-registry.ts";
import { removeMembers, requireOthers } from "./member-changes.ts";
import { whyLogsLag } from "./membership-checks.ts";
import { addressField, type AdminOperation, nameField } from "./operation.ts";
import { refuse } from "./refusal.ts";

/** Allows a new node to join. */
export interface AddRequest {
  readonly type: "add";
  readonly name: string;
  readonly address: PeerAddress;
}

export const addNode: AdminOperation<AddRequest> = {
  type: "add",
  fields: { name: nameField, address: addressField },
  runsOn: ["cluster"],
  async run({ name, address }, admin) {
    admin.requireLeader();
    const nodeRegistry = await admin.topology.changeRegistry((present) => {
      const known = nodeNamed(present, name);
      if (known !== undefined && !isSameAddress(known.address, address)) {
        throw refuse(
          `${name} is in the cluster already, at ${formatAddress(known.address)}; to move it: quipu cluster move`,
        );
      }
      if (known !== undefined) return present;
      requireFree(present, name, address);
      if (present.nodes.length >= clusterNodesMax) throw refuse(`a cluster has at most ${clusterNodesMax} nodes`);
      const node = present.nextNode;
      if (node > nodeNumberMax) {
        throw refuse(
          `the cluster has given out all ${nodeNumberMax} numbers; the number of a removed node is not reused`,
        );
      }
      return { nodes: [...present.nodes, { name, node, address }], nextNode: node + 1 };
    });
    const { node } = nodeNamed(nodeRegistry, name) as { readonly node: number };
    return {
      text: `${name} may join as node ${node}: start it with an empty data directory; it becomes a voter by itself`,
    };
  },
};

/** Changes the address of a node. It keeps its disk and its vote. */
export interface MoveRequest {
  readonly type: "move";
  readonly name: string;
  readonly address: PeerAddress;
}

export const moveNode: AdminOperation<MoveRequest> = {
  type: "move",
  fields: { name: nameField, address: addressField },
  runsOn: ["cluster"],
  async run({ name, address }, admin) {
    admin.requireLeader();
    await admin.topology.changeRegistry((present) => {
      if (nodeNamed(present, name) === undefined) throw refuse(unknownNodeText(name));
      return moved(present, name, address);
    });
    return { text: `${name} is now contacted at ${formatAddress(address)}; its data and its vote stay` };
  },
};

/** Promotes a learner to a voter at once. */
export interface PromoteRequest {
  readonly type: "promote";
  readonly name: string;
}

export const promoteNode: AdminOperation<PromoteRequest> = {
  type: "promote",
  fields: { name: nameField },
  runsOn: ["cluster"],
  isResumable: true,
  run: ({ name }, admin) =>
    admin.inTurn(async (untilMs) => {
      const { node } = admin.registered(name);
      const { group, view } = admin.requireLeader();
      const { voters, learners } = view.configuration;
      const voter = voters.find((each) => nodeOf(each) === node);
      const member = voter ?? learners.find((each) => nodeOf(each) === node);
      if (member === undefined) throw refuse(`${name} has not joined yet; start it, and see quipu status`);
      const progress = view.progress.find((each) => each.member === member);
      if (voter === undefined && voters.length % 2 === 1) {
        const why = `${voters.length + 1} voters survive no more failures than ${voters.length}`;
        throw refuse(`${name} follows the cluster, and votes as soon as there is one more node: ${why}`);
      }
      if (voter === undefined && (progress?.state !== "replicate" || !progress.active)) {
        throw refuse(`${name} is behind (${progress?.state ?? "unknown"}); as a voter now it would delay every write`);
      }
      if (voter === undefined)
        await group.changeMembers(
          [...voters, member],
          learners.filter((each) => each !== member),
        );
      await admin.waitFor(untilMs, "INDOUBT", `${name} is a voter of the cluster, but not of all logs`, () =>
        whyLogsLag(admin),
      );
      return { text: voter === undefined ? `${name} is a voter` : `${name} is a voter already` };
    }),
};

/** Removes the member of a lost machine, so that another machine can join under the same name. */
export interface ReplaceRequest {
  readonly type: "replace";
  readonly name: string;
  readonly address?: PeerAddress | undefined;
  readonly force: boolean;
}

export const replaceNode: AdminOperation<ReplaceRequest> = {
  type: "replace",
  fields: { name: nameField, address: addressField.optional(), force: z.boolean() },
  runsOn: ["cluster"],
  isResumable: true,
  run: ({ name, address, force }, admin) =>
    admin.inTurn(async (untilMs) => {
      const { node } = admin.registered(name);
      const { view } = admin.requireLeader();
      if (nodeOf(view.member) === node) throw refuse(`${name} leads, so it is alive; it need not be replaced`);
      if (admin.nodes.running.includes(node) && !force) throw refuse(`${name} is alive; stop it first, or add --force`);
      requireOthers(admin, node);
      const nodeRegistry = admin.topology.registry;
      if (address !== undefined && nodeRegistry !== undefined) requireFree(nodeRegistry, name, address);
      await removeMembers(admin, node, untilMs);
      // Change the node registry only after the old member is out, as `remove` does.
      if (address !== undefined) await admin.topology.changeRegistry((present) => moved(present, name, address));
      const where = address === undefined ? "" : ` at ${formatAddress(address)}`;
      return {
        text: `start ${name}${where} with an empty data directory; it takes the place of the old one by itself`,
      };
    }),
};

function moved(nodeRegistry: NodeRegistry, name: string, address: PeerAddress): NodeRegistry {
  requireFree(nodeRegistry, name, address);
  return {
    ...nodeRegistry,
    nodes: nodeRegistry.nodes.map((each) => (each.name === name ? { ...each, address } : each)),
  };
}

function requireFree(nodeRegistry: NodeRegistry, name: string, address: PeerAddress): void {
  const owner = nodeRegistry.nodes.find((node) => node.name !== name && isSameAddress(node.address, address));
  if (owner !== undefined) throw refuse(`${formatAddress(address)} is the address of ${owner.name}`);
}
