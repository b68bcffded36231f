/**
 * Deliberate bugs of the driver, and one of the simulated service, behind a test-only switch: the simulator must
 * catch every one. No configuration enables them.
 */
export type ExternalFailpoint =
  /** An append without an answer is treated as failed, and sent again on the next head. */
  | "unknown-taken-for-failure"
  /** A retry that finds the head moved does not check whether the first attempt moved it. */
  | "moved-batch-resent-without-check"
  /** A node does not check whether the service still has the newest batch that the node knows. */
  | "lost-batches-accepted"
  /** The service appends to a sealed log. */
  | "seal-ignored-in-append-condition";
