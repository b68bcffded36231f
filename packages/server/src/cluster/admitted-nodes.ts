/** Tells the leader of a cluster which nodes it may accept as members: those in the current node registry. */
import { AdmittedNodes, type ClusterNode } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { readNow } from "@quipu/shard";
import { registryName, registryOf } from "../api/node-registry.ts";

/** Connects {@link AdmittedNodes} to the node registry. `node` returns undefined until the node has been created. */
export function admittedNodes(node: () => ClusterNode | undefined): AdmittedNodes {
  return new AdmittedNodes({
    group: () => node()?.metadataGroup,
    isListed: (number) => {
      const machine = node()?.openShard?.machine;
      const nodeRegistry = machine === undefined ? undefined : registryOf(machine);
      return nodeRegistry?.nodes.some((each) => each.node === number) ?? false;
    },
    readList: async () => {
      const handler = node()?.openShard?.handler;
      if (handler === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
      await readNow(handler, { type: "get", ...registryName });
    },
  });
}
