/** The context of the record, command or read that is being applied. Nothing in it is stored or hashed. */
import { ContentHash } from "./common/hash.ts";
import { outcomeBytes, type OutcomeValue } from "./common/outcome.ts";
import { resourceBits, type StateResource } from "./common/owners.ts";
import type { IndexedPublication } from "./common/publication.ts";

/** The idempotency key that is being applied: its place in the record, and its terms (once-terms.ts). */
class OnceHead {
  idStart = 0;
  idEnd = 0;
  terms = 0;
  bornAtMs = -1;
  /** The retention without a rule. */
  givenMs = 0;
  retentionMs = 0;
  refusalMs = 0;
  ageMsMax = 0;
  readonly fingerprint: ContentHash = new ContentHash();
  /** The stored description, if the request was just found to be repeated. */
  description: OutcomeValue | undefined = undefined;
}

/** A state has one context and reuses it, so that a command allocates nothing for it. */
export class ApplyContext {
  // Of the record

  /** The messages that the record has published so far. */
  readonly publications: IndexedPublication[] = [];
  /**
   * The untrusted clock of the record's writer, or of the node that reads, if it is well ahead of log time; otherwise 0.
   * Commands whose result depends on which of the two is right are refused (time-in-doubt.ts).
   */
  doubtedMs = 0;
  /** The ms by which the clock of the writer is behind log time; 0 if it is not, or the record does not say. */
  clockLagMs = 0;

  // Of the command

  /** The `resourceBits` that the sender has exhausted, and the `shortageBits`. */
  exhausted = 0;
  /** Set by each write that neither fails nor finds its condition unmet. Whoever wants to know clears it before. */
  hasEffects = false;
  /** Bytes that the outcome may still take: see `MachineLimits.outcomeBytesMax`. */
  outcomeBytesLeft = 0;
  /** Bytes that the transaction copies between slots: see `MachineLimits.copiedBytesMax`. */
  copiedBytes = 0;
  /** While a branch is amended: the time of its transaction. No key expires meanwhile. */
  pinnedMs: number | undefined = undefined;
  /** The number of a read outside the log, so that each makes other random choices. 0 within the log. */
  unloggedRead = 0;
  /** The time up to which counters have drained for a read outside the log, where log time may stand still; otherwise 0. */
  readTimeMs = 0;
  readonly once: OnceHead = new OnceHead();

  isExhausted(resource: StateResource): boolean {
    return (this.exhausted & resourceBits[resource]) !== 0;
  }

  /** Runs `check` as if the user had not exhausted these `resourceBits`. The limits of the shard still apply. */
  exempt<Result>(resources: number, check: () => Result): Result {
    const { exhausted } = this;
    this.exhausted &= ~resources;
    try {
      return check();
    } finally {
      this.exhausted = exhausted;
    }
  }

  /**
   * Charges the size of `outcome` to the bytes that the command may return. Returns false if it is too large.
   * Call this before any change. Without this limit, a few bytes of reads could ask for gigabytes, in a record that is
   * applied again after every start.
   */
  takesOutcome(outcome: OutcomeValue): boolean {
    const bytes = outcomeBytes(outcome);
    if (bytes > this.outcomeBytesLeft) return false;
    this.outcomeBytesLeft -= bytes;
    return true;
  }
}
