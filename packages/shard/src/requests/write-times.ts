/**
 * How long writes take, stage by stage, over all shards of a node:
 *
 *   received ──queue──► given to the log ──commit──► durable ──apply──► applied ──reply──► replies handed to the sockets
 *
 * All commands of a record count with the times of the record, as all of them wait for it.
 */
import { DurationHistogram } from "@quipu/core";

export type WriteStage = "queue" | "commit" | "apply" | "reply";

/** When a record passed the stages, on the node's monotonic clock. */
export interface RecordTimes {
  /** Its first command came. */
  readonly openedMs: number;
  readonly submittedMs: number;
  /** The log delivered it. */
  readonly committedMs: number;
}

/**
 * Applying and replying alternate, so telling them apart takes two looks at the clock for each client. That is done for one record in
 * so many milliseconds only.
 */
const sampleIntervalMs = 10;

export class WriteTimes {
  readonly stages: Readonly<Record<WriteStage, DurationHistogram>> = {
    queue: new DurationHistogram(),
    commit: new DurationHistogram(),
    apply: new DurationHistogram(),
    reply: new DurationHistogram(),
  };
  #sampledMs = Number.NEGATIVE_INFINITY;

  /** A record of so many commands is back from the log. Returns whether {@link answered} is wanted for it. */
  committed({ openedMs, submittedMs, committedMs }: RecordTimes, commands: number): boolean {
    if (commands === 0) return false;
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
