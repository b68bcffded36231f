/**
 * The operations of a standby cluster and its primary. The runtime of a standby and the primary's watch for a promotion
 * answer them first, so they get here only if they do not apply.
 */
import { z } from "zod";
import { skipSchema } from "../topology/placement.ts";
import { refuse } from "../topology/state.ts";
import { adminOperation } from "./operation.ts";

function refuseAsPrimary(): never {
  throw refuse("this cluster is not a standby: it already accepts writes");
}

/** Promotes a standby. With `force`, it is promoted even if the primary cluster still answers. */
export const promoteStandby = adminOperation({
  type: "promoteStandby",
  fields: {
    force: z.boolean(),
    /** The operator's confirmation, without which a primary cluster that does not answer is not replaced. */
    isPrimaryStopped: z.boolean().optional(),
    /** How far ONLYUP counters jump ahead if changes may be lost. It is then required if there are such rules. */
    skip: skipSchema.optional(),
    /** True to go on although missing ONLYUP counters start at 0, as they do until the upgrade from 1.0 is finished. */
    acceptRepeatedNumbers: z.boolean().optional(),
  },
  runsOn: ["cluster", "datastore", "single"],
  run: refuseAsPrimary,
});

/**
 * Tells the cluster with the id `cluster` that its standby, with the id `by`, was promoted. The node answers once it
 * has stopped acknowledging changes.
 */
export const retire = adminOperation({
  type: "retire",
  fields: { cluster: z.string().max(32), by: z.string().max(32).optional() },
  runsOn: ["cluster", "datastore"],
  run: refuseAsPrimary,
});
