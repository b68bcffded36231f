/** The limits of the coordinators, each with its reason. */
import { defaultLimits } from "@quipu/state";

export interface CoordinatorLimits {
  /**
   * Keys of one transaction, counted each time they are named. Its shards keep reservations for them until it is
   * complete.
   */
  readonly keysMax: number;
  /**
   * Parts of the holds that one transaction opens, settles, releases or extends. Each part is a stored entry, and costs
   * several times as much as a key.
   */
  readonly holdPartsMax: number;
  /** Bytes of keys and values of one transaction, which the node keeps until it has answered. */
  readonly bytesMax: number;
  /** Transactions that the node coordinates at a time: about one second of its maximum load. */
  readonly inFlightMax: number;
  /** Bytes of keys and values of all these transactions. */
  readonly inFlightBytesMax: number;
  /**
   * The log time allowed for one attempt. If its coordinator dies, commands wait at most 5 s for its reservations; this
   * time and a recovery fit into that.
   */
  readonly attemptMs: number;
  /** The longest time for an attempt. If an attempt ran out of time, the next one gets twice as much, up to this. */
  readonly attemptMsMax: number;
  /** An upper bound for the difference between the clocks of two nodes that write records. */
  readonly clocksDifferMs: number;
  /** The caller gets a reply within this time: the outcome, ABORTED or INDOUBT. */
  readonly requestMs: number;
  /**
   * Pause before the next attempt after a conflict: between this and twice this. It doubles each time, up to
   * `pauseMsMax`.
   */
  readonly pauseMs: number;
  readonly pauseMsMax: number;
  /** Pause before a step is repeated. */
  readonly repeatMs: number;
  /** Steps after the reply are collected for this time, or until there are `tidyMax` outcomes. */
  readonly tidyMs: number;
  readonly tidyMax: number;
  /**
   * The number of keys whose steps large transactions send together: some ten milliseconds of work. A smaller transaction
   * never waits.
   */
  readonly keysPerTurn: number;
}

export const defaultCoordinatorLimits: CoordinatorLimits = {
  keysMax: 65_536,
  holdPartsMax: defaultLimits.holdPartsMax,
  bytesMax: 16 * 1024 * 1024,
  inFlightMax: 16_384,
  inFlightBytesMax: 256 * 1024 * 1024,
  attemptMs: 3_000,
  attemptMsMax: 8_000,
  clocksDifferMs: 1_000,
  requestMs: 10_000,
  pauseMs: 2,
  pauseMsMax: 100,
  repeatMs: 50,
  tidyMs: 250, // At some hundred transactions per second, each shard still gets several at once.
  tidyMax: 1_024,
  keysPerTurn: 2_048,
};
