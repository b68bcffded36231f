/** Implements `quipu cluster transfer-leadership`. */
import { nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { refuse } from "../topology/state.ts";
import { adminOperation, nameField } from "./operation.ts";

/** Makes the voter named `to` the leader. */
export const transferLeadership = adminOperation({
  type: "transferLeadership",
  fields: { to: nameField },
  runsOn: ["cluster"],
  async run({ to: name }, admin) {
    const { node } = admin.registered(name);
    const { group: cluster } = admin.requireLeader();
    // With one shard, transfer the shard's log: its leader soon leads the cluster too. With several shards, each node
    // leads some, and hands them over by itself when it leaves.
    const isOneLog = admin.node.shards.map.shards.length === 1;
    const group = (isOneLog ? admin.node.logGroup : undefined) ?? cluster;
    const { configuration, role, member: self } = group.inspect();
    if (role !== "leader") throw new QuipuError("OVERLOADED", "the log's leader has just changed; retry");
    const target = configuration.voters.find((member) => nodeOf(member) === node);
    if (target === undefined) throw refuse(`${name} is not a voter`);
    if (target === self) return { text: `${name} is already the leader` };
    const startMs = admin.clock.monotonicMs();
    await admin.transferLeadership(group, target);
    return { text: `${name} is now the leader (after ${Math.round(admin.clock.monotonicMs() - startMs)} ms)` };
  },
});
