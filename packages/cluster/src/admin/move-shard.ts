/** Implements `quipu shards move`. */
import { z } from "zod";
import { replicasMax } from "../topology/placement.ts";
import { type AdminOperation, nameField, shardField } from "./operation.ts";
import { moveTo } from "./shard-moves.ts";

/** Places the shard's replicas on exactly these nodes. The first one should lead. */
export interface MoveShardRequest {
  readonly type: "moveShard";
  readonly shard: number;
  readonly to: readonly string[];
}

export const moveShard: AdminOperation<MoveShardRequest> = {
  type: "moveShard",
  fields: { shard: shardField, to: z.array(nameField).min(1).max(replicasMax) },
  runsOn: ["cluster"],
  isResumable: true,
  async run({ shard, to }, admin) {
    const nodes = to.map((name) => admin.registered(name).node);
    await moveTo(admin, shard, nodes, admin.deadlineMs());
    const wanted = admin.topology.replicas;
    const fewer = `. Shards of this cluster are to have ${wanted}, so the planner adds the others, unless it is off`;
    return { text: `shard ${shard} has its replicas on ${to.join(", ")}${to.length < wanted ? fewer : ""}` };
  },
};
