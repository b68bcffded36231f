/** Defines the reading of a health gauge, and the times after which a part of a node counts as slow or hung. */

export interface Reading {
  /** The delay that the part currently causes. Only figures of the same part are comparable. */
  readonly delayMs: number;
  /** Describes the delay if it is long and has lasted, so that clients would be better off elsewhere. */
  readonly lag?: string | undefined;
  /** True if the part has stopped working altogether. */
  readonly isHung?: boolean;
}

/** A delay this long is slow on any kind of disk or network. */
export const slowMs = 50;
/** A part lags if it has been slow for this long, and hangs if a single call takes this long. */
export const patienceMs = 3_000;
/** A call in progress lags after this time. It is twice the interval of reports. */
export const laggingMs = 1_000;
