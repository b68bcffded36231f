/**
 * Measures the latency of writes, stage by stage, over all shards of a node:
 *
 *   received ──queue──► given to the log ──commit──► durable ──apply──► applied ──reply──► replies handed to the sockets
 *
 * Each command of a record counts with the times of the record, because all of them wait for it.
 */
import { DurationHistogram } from "@quipu/core";

export type WriteStage = "queue" | "commit" | "apply" | "reply";

/** The times at which a record passed the stages, on the node's monotonic clock. */
export interface RecordTimes {
  /** The time at which its first command arrived. */
  readonly openedMs: number;
  readonly submittedMs: number;
  /** The time at which the log delivered it. */
  readonly committedMs: number;
}

/**
 * Applying and replying alternate, so timing them separately takes two reads of the clock for each client. That is done
 * for only one record in this interval.
 */
const sampleIntervalMs = 10;

/** From 0.05 ms to 13 s. Each bound is a quarter above the last, which limits the error of a percentile. */
const fineBoundsMs = Array.from({ length: 57 }, (_, index) => 0.05 * 1.25 ** index);

export class WriteTimes {
  /** The time from received to durable. Percentiles of the stages cannot be added up. */
  readonly untilDurable: DurationHistogram = new DurationHistogram(fineBoundsMs);
  readonly stages: Readonly<Record<WriteStage, DurationHistogram>> = {
    queue: new DurationHistogram(),
    commit: new DurationHistogram(),
    apply: new DurationHistogram(),
    reply: new DurationHistogram(),
  };
  #sampledMs = Number.NEGATIVE_INFINITY;

  /**
   * Records the times of a record that the log has delivered. Returns true if {@link answered} should be called for it.
   */
  committed({ openedMs, submittedMs, committedMs }: RecordTimes, commands: number): boolean {
    if (commands === 0) return false;
    this.untilDurable.observe(committedMs - openedMs, commands);
    this.stages.queue.observe(submittedMs - openedMs, commands);
    this.stages.commit.observe(committedMs - submittedMs, commands);
    if (committedMs - this.#sampledMs < sampleIntervalMs) return false;
    this.#sampledMs = committedMs;
    return true;
  }

  answered(applyMs: number, replyMs: number, commands: number): void {
    this.stages.apply.observe(applyMs, commands);
    this.stages.reply.observe(replyMs, commands);
  }
}
