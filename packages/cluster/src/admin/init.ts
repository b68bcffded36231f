/** Creates a cluster: `quipu cluster init`. */
import { refuse } from "../topology/state.ts";
import type { AdminOperation } from "./operation.ts";

/** Makes the node that gets the request the first one of a new cluster. It is refused where a cluster exists. */
export interface InitRequest {
  readonly type: "init";
}

/** There is no leader yet, so the control plane of a node with a cluster secret answers the request before it gets here. */
export const init: AdminOperation<InitRequest> = {
  type: "init",
  fields: {},
  runsOn: ["cluster"],
  run: () => Promise.reject(refuse("the cluster already exists")),
};
