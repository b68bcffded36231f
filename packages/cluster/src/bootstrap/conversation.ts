/**
 * Drives a node's message exchange with other nodes before it belongs to a cluster. Ticks and messages are handled one
 * at a time, until a result is on disk.
 */
import { type Clock, hasCode, QuipuError } from "@quipu/core";

/** A protocol that a node runs with other nodes until it has a result. Calls never overlap. */
export interface NodeProtocol<Result> {
  /** The result of the protocol. Undefined until it is set, which happens once. */
  readonly result: Result | undefined;
  /** Runs one round. Like `receive`, rejects with the reason if the node cannot continue. */
  tick(): Promise<void>;
  receive(from: string, message: unknown): Promise<void>;
}

export interface NodeProtocolOptions {
  readonly clock: Clock;
  readonly link: { onMessage(handler: (from: string, message: unknown) => void): void };
  /** Called with a description of what the node is waiting for, whenever that changes. */
  readonly onWaiting?: (text: string) => void;
  /** A stop flag, checked several times a second. When it is set, the promise rejects with SHUTTING_DOWN. */
  readonly signal?: { readonly isStopped: boolean };
}

/** The pause between two rounds. If all nodes are up, a bootstrap takes two or three rounds. */
const askIntervalMs = 250;
/** The time for which a refused node keeps answering before it fails, so that the other nodes learn the reason. */
const refusalMs = 2_000;
/** The maximum number of messages that wait during a disk write. Further ones are dropped, as a network might do. */
const inboxMax = 256;

/** Runs a protocol. Resolves when it has a result and `onResult` has made the result durable. */
export function runProtocol<Result>(
  protocol: NodeProtocol<Result>,
  { clock, link, signal, onWaiting }: NodeProtocolOptions,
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
      if (hasCode(error, "DISK_FULL")) onWaiting?.(error.message);
      else if (failure === undefined) {
        failure = error;
        const isRefusal = hasCode(error, "INVALID_CONFIGURATION");
        clock.setTimer(isRefusal ? refusalMs : 0, () => settle(() => reject(error as Error)));
      }
    };
    const enqueue = (action: () => Promise<void>): void => {
      if (waiting >= inboxMax) return;
      waiting += 1;
      queue = queue
        .then(async () => {
          // Tell no other node about a result that is not stored yet, as on a full disk.
          if (protocol.result === undefined || isOver) await action();
          const { result } = protocol;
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
      if (failure === undefined) enqueue(() => protocol.tick());
      clock.setTimer(askIntervalMs, tick);
    };
    // Keep answering after the cluster exists, to inform the nodes that still wait.
    link.onMessage((from, message) => enqueue(() => protocol.receive(from, message)));
    tick();
  });
}

export function refused(text: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", text);
}

/** Returns a function that tells `onWaiting` what a protocol waits for, unless that is what it told last. */
export function onChange(onWaiting: (text: string) => void): (text: string) => void {
  let told = "";
  return (text) => {
    if (text !== told) onWaiting((told = text));
  };
}
