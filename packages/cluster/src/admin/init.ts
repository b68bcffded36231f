/** Creates a cluster: `quipu cluster init`. */
import { refuse } from "../topology/state.ts";
import { adminOperation } from "./operation.ts";

/** Makes the node that gets the request the first one of a new cluster. It is refused where a cluster exists. */
export const init = adminOperation({
  type: "init",
  fields: {},
  runsOn: ["cluster"],
  // There is no leader yet, so the control plane of a node with a cluster secret answers the request before it gets here.
  run: () => Promise.reject(refuse("the cluster already exists")),
});
