/** The error of an admin operation that is refused. */
import { QuipuError } from "@quipu/core";

/** Returns the error of a node that does not serve. `waitingFor` describes the reason, if it is known. */
export function notReady(waitingFor: string = "its state"): QuipuError {
  return new QuipuError("NOT_READY", `this node is not ready: it is waiting for ${waitingFor}`);
}

/** The advice in the refusals of a single node. */
export const howToFormCluster = "restart this server with --cluster-secret-file, and start the others with --join";
