/** The operations that add a node, change its address, and make it a voter. */
import { nodeOf } from "@quipu/consensus";
import { formatAddress, isSameAddress } from "@quipu/core";
import { nodeNamed } from "../topology/node-registry.ts";
import { refuse } from "../topology/state.ts";
import type { AdminContext } from "./admin-context.ts";
import { addressField, adminOperation, nameField } from "./operation.ts";

/** Allows a new node to join. */
export const addNode = adminOperation({
  type: "add",
  fields: { name: nameField, address: addressField },
  runsOn: ["cluster"],
  async run({ name, address }, admin) {
    admin.requireLeader();
    const { registry } = await admin.topology.change({ type: "addNode", name, address });
    const node = nodeNamed(registry, name)?.node;
    return {
      text: `${name} can join as node ${node}: start it with an empty data directory, and it becomes a voter automatically`,
    };
  },
});

/** Changes the address of a stopped node. It keeps its disk and its vote. */
export const moveNode = adminOperation({
  type: "move",
  fields: { name: nameField, address: addressField },
  runsOn: ["cluster"],
  async run({ name, address }, admin) {
    admin.requireLeader();
    const { node, address: present } = admin.registered(name);
    // The leader stores the address of every node that is connected, even a sick one, which would undo the change.
    const isConnected = [admin.node.member, ...admin.node.reachable].some((member) => nodeOf(member) === node);
    if (isConnected && !isSameAddress(address, present)) {
      const advice = `Stop it first, and then start it at ${formatAddress(address)}`;
      throw refuse(`${name} is running at ${formatAddress(present)}, so its address was not changed. ${advice}`);
    }
    await admin.topology.change({ type: "moveNode", name, address });
    return { text: `the address of ${name} is now ${formatAddress(address)}; it keeps its data and its vote` };
  },
});

/** Promotes a learner to a voter at once. */
export const promoteNode = adminOperation({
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
      if (member === undefined) throw refuse(`${name} has not joined yet; start it, then check quipu status`);
      const progress = view.progress.find((each) => each.member === member);
      if (voter === undefined && voters.length % 2 === 1) {
        const why = `${voters.length + 1} voters survive no more failures than ${voters.length}`;
        throw refuse(`${name} follows the cluster and will vote once another node joins: ${why}`);
      }
      if (voter === undefined && (progress?.state !== "replicate" || !progress.active)) {
        throw refuse(
          `${name} is behind (${progress?.state ?? "unknown"}); making it a voter now would delay every write`,
        );
      }
      if (voter === undefined)
        await group.changeMembers(
          [...voters, member],
          learners.filter((each) => each !== member),
        );
      await admin.waitFor(untilMs, `${name} is a voter of the cluster`, () => whyFewerVoters(admin));
      return { text: voter === undefined ? `${name} is a voter` : `${name} is already a voter` };
    }),
});

/** Describes a log on all nodes that has fewer voters than the metadata group. Undefined if there is none. */
function whyFewerVoters({ node, topology }: AdminContext): string | undefined {
  const behind = node.shards.map.shards.find((shard) => {
    const log = topology.placementOf(shard).phase === "everywhere" ? node.logOf(shard).segmentMembers : undefined;
    return typeof log === "object" && log.voters.length < topology.members.voters.length;
  });
  return behind === undefined ? undefined : `the log of shard ${behind} does not have all its voters yet`;
}
