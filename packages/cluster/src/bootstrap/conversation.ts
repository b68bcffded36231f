/** Runs what a node says to others before it belongs to a cluster: one thing after another, until there is a result on its disk. */
import { type Clock, QuipuError } from "@quipu/core";

/** A conversation with other nodes. Calls do not overlap. */
export interface Conversation<Result> {
  /** Set once. */
  readonly result: Result | undefined;
  /** Another round. Rejects if the node can do nothing but end, with the reason; so does `receive`. */
  tick(): Promise<void>;
  receive(from: string, message: unknown): Promise<void>;
}

export interface ConversationOptions {
  readonly clock: Clock;
  readonly link: { onMessage(handler: (from: string, message: unknown) => void): void };
  /** For people: what the node waits for; called when that changes. */
  readonly onWaiting?: (text: string) => void;
  /** Checked several times a second; then the promise rejects with SHUTTING_DOWN. */
  readonly signal?: { readonly isStopped: boolean };
}

/** Between two rounds of questions: a cluster of nodes that are up is bootstrapped in two or three of them. */
const askIntervalMs = 250;
/** A node that will be no member continues to answer for so long, so that the others see why. */
const refusalMs = 2_000;
/** Messages that wait while the disk is written; more are dropped, as a network might do. */
const inboxMax = 256;

/** Resolves when there is a result, and `onResult` has made it durable. */
export function converse<Result>(
  conversation: Conversation<Result>,
  { clock, link, signal, onWaiting }: ConversationOptions,
  onResult: (result: Result) => Promise<void>,
): Promise<Result> {
  return new Promise((resolve, reject) => {
    let isOver = false;
    let waiting = 0;
    let queue = Promise.resolve();
    let failure: unknown;
    const settle = (action: () => void): void => {
      isOver = true;
      action();
    };
    const failed = (error: unknown): void => {
      // Retried with the next round.
      if (error instanceof QuipuError && error.code === "DISK_FULL") onWaiting?.(error.message);
      else if (failure === undefined) {
        failure = error;
        const isRefusal = error instanceof QuipuError && error.code === "INVALID_CONFIGURATION";
        clock.setTimer(isRefusal ? refusalMs : 0, () => settle(() => reject(error as Error)));
      }
    };
    const enqueue = (action: () => Promise<void>): void => {
      if (waiting >= inboxMax) return;
      waiting += 1;
      queue = queue
        .then(async () => {
          // No other node hears of a result that a full disk has not taken yet.
          if (conversation.result === undefined || isOver) await action();
          const { result } = conversation;
          if (result === undefined || isOver) return;
          await onResult(result);
          settle(() => resolve(result));
        })
        .catch(failed)
        .finally(() => void (waiting -= 1));
    };
    const tick = (): void => {
      if (isOver) return;
      if (signal?.isStopped === true) {
        return settle(() => reject(new QuipuError("SHUTTING_DOWN", "the server is stopping")));
      }
      if (failure === undefined) enqueue(() => conversation.tick());
      clock.setTimer(askIntervalMs, tick);
    };
    // Continues after the cluster exists, to tell the nodes that still wait.
    link.onMessage((from, message) => enqueue(() => conversation.receive(from, message)));
    tick();
  });
}
