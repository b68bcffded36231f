/** What operators ask of the planner and the autoscaler: `quipu cluster planner`, `quipu cluster autoscale`. */
export type PlanningRequest =
  /** The planner moves nothing by itself until it is continued. */
  | { readonly type: "planner"; readonly isPaused: boolean }
  /** How many nodes are to have each shard. */
  | { readonly type: "replicas"; readonly count: number }
  /** Says how many nodes are wanted, within these limits. Null: no more. */
  | { readonly type: "autoscale"; readonly limits: AutoscaleWords | null }
  /** From the provisioner: whether a provider still has to take back the machine of a node that leaves. */
  | { readonly type: "machine"; readonly machine: LeftMachine; readonly isOwed: boolean }
  | MachineOrder;

/**
 * From the provisioner, before it asks its provider for a machine: until a node has joined, no other run of it may ask for one. Refused with
 * PRECONDITION_FAILED if another one has.
 */
export interface MachineOrder {
  readonly type: "order";
  /** Of the run of the provisioner, which may ask again. */
  readonly id: string;
  /** The highest number of a node that it knows. If there is a newer one, it has to count again. */
  readonly newest: number;
  /** After that, no node is expected any more. */
  readonly waitSeconds: number;
  /** The provider has started no machine. */
  readonly isOver: boolean;
}

/** The machine of a node that has left the cluster, or is about to. */
export interface LeftMachine {
  readonly name: string;
  /** The number of the node. A later node of the same name has another one. */
  readonly node: number;
}

export interface AutoscaleWords {
  readonly min: number;
  readonly max: number;
  /** How long fewer nodes have to do before one is given back. */
  readonly calmSeconds: number;
}
