/**
 * The requests of operators to the planner and the autoscaler: `quipu cluster planner` and `quipu cluster autoscale`.
 */
export type PlanningRequest =
  /** Pauses or resumes the planner. A paused planner starts no moves of its own. */
  | { readonly type: "planner"; readonly isPaused: boolean }
  /** Sets the number of replicas of each shard. */
  | { readonly type: "replicas"; readonly count: number }
  /** Makes the autoscaler recommend a number of nodes within these limits. Null turns it off. */
  | { readonly type: "autoscale"; readonly limits: AutoscaleWords | null }
  /** Sent by the provisioner: records whether a provider still has to take back the machine of a node that leaves. */
  | { readonly type: "machine"; readonly machine: LeftMachine; readonly isOwed: boolean }
  | MachineOrder;

/**
 * Sent by the provisioner before it asks its provider for a machine. Until a node has joined, no other run of the
 * provisioner may order one. Refused with PRECONDITION_FAILED if another run has done so.
 */
export interface MachineOrder {
  readonly type: "order";
  /** Identifies the run of the provisioner. The same run may repeat its order. */
  readonly id: string;
  /**
   * The highest node number that the provisioner knows. If there is a newer node, the provisioner has to count the
   * nodes again.
   */
  readonly newest: number;
  /** The time after which the order expires, and the node is no longer expected. */
  readonly waitSeconds: number;
  /** True to cancel the order, because the provider has started no machine. */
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
  /** The time for which fewer nodes must suffice before the autoscaler gives one up. */
  readonly calmSeconds: number;
}
