/** The error of an admin operation that is refused. */
import { QuipuError } from "@quipu/core";

/** Returns the error for a request that has changed nothing, and that is useless to repeat as it is. */
export function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", message);
}

/** The advice in the refusals of a single node. */
export const howToFormCluster = "start this server again with --cluster-secret-file, and others with --join";
