/**
 * Deliberate bugs of a node above its log, behind a test-only switch: the simulator must catch every one of them
 * (docs/testing.md). No configuration reaches these; only a test that builds a node by hand can set them.
 */
export type ClusterFailpoint =
  /** A replica applies records with the shortages that its own node measures, too. */
  | "own-shortage-decides"
  /** Log time follows every jump of the wall clock forward, at once. */
  | "wall-clock-believed"
  /** A newly chosen forwarding service does not get the record whose outcome is unknown. */
  | "new-service-gets-no-record"
  /** A reader of events that resumes is not told the changes that it has missed. */
  | "missed-changes-not-told"
  /** A node continues as the same member although its disk was rolled back. */
  | "rolled-back-disk-trusted"
  /** Node 1 loses the bounds of a key when the key is set; the simulator's own check of the state is switched off. */
  | "state-drifts-on-one-node"
  /** A move counts as complete although the old replicas are still in the group. */
  | "settles-too-early"
  /** The log of a merge's target keeps its positions, which may be below those of the source. */
  | "merge-without-jump"
  /** A sealed segment of a log is deleted as soon as all replicas have the state above it. */
  | "segment-dropped-before-archived"
  /** The coordinator of a bootstrap commits once it has accepted itself, although the others may not know the cluster. */
  | "commit-before-all-accepted";
