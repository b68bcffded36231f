/**
 * The operations of a standby cluster and its primary. The runtime of a standby and the primary's watch for a promotion
 * answer them first, so they get here only if they do not apply.
 */
import type { Skip } from "@quipu/state";
import { z } from "zod";
import { skipSchema } from "../topology/placement.ts";
import { refuse } from "../topology/state.ts";
import type { AdminOperation } from "./operation.ts";

function refuseAsPrimary(): never {
  throw refuse("this cluster is not a standby: it already accepts writes");
}

/** Promotes a standby. With `force`, it is promoted even if the primary cluster still answers. */
export interface PromoteStandbyRequest {
  readonly type: "promoteStandby";
  readonly force: boolean;
  /** The operator's confirmation, without which a primary cluster that does not answer is not replaced. */
  readonly isPrimaryStopped?: boolean | undefined;
  /** How far ONLYUP counters jump ahead if changes may be lost. It is then required if there are such rules. */
  readonly skip?: Skip | undefined;
  /** True to go on although missing ONLYUP counters start at 0, as they do until the upgrade from 1.0 is finished. */
  readonly acceptRepeatedNumbers?: boolean | undefined;
}

export const promoteStandby: AdminOperation<PromoteStandbyRequest> = {
  type: "promoteStandby",
  fields: {
    force: z.boolean(),
    isPrimaryStopped: z.boolean().optional(),
    skip: skipSchema.optional(),
    acceptRepeatedNumbers: z.boolean().optional(),
  },
  runsOn: ["cluster", "datastore", "single"],
  run: refuseAsPrimary,
};

/**
 * Tells the cluster with the id `cluster` that its standby, with the id `by`, was promoted. The node answers once it
 * has stopped acknowledging changes.
 */
export interface RetireRequest {
  readonly type: "retire";
  readonly cluster: string;
  readonly by?: string | undefined;
}

export const retire: AdminOperation<RetireRequest> = {
  type: "retire",
  fields: { cluster: z.string().max(32), by: z.string().max(32).optional() },
  runsOn: ["cluster", "datastore"],
  run: refuseAsPrimary,
};
