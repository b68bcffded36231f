/**
 * Commands that were in flight to a shard when it was split (docs/design/sharding.md#splits). None of them was executed
 * there, or ever will be. The replica returns them in order, and the router resends them according to the new map.
 */
import type { Clock, Lsn, QuipuError } from "@quipu/core";
import { commandsOf, type CounterMachine, isRead, isSlotChange, isStep, type SplitCommand } from "@quipu/state";
import { type Caller, type HandlerRequest, ReturnedError } from "../requests/caller.ts";
import { type Batch, failureItem, readItem, localReplyItem } from "./batch.ts";

export interface ReturnedRequest {
  readonly caller: Caller;
  readonly tag: number;
  /** `refused`: the reply is known, but has to wait for the caller's earlier commands. */
  readonly request: HandlerRequest<Lsn> | { readonly type: "refused"; readonly error: QuipuError };
}

/** Describes a split that a replica has applied. */
export interface SplitApplied {
  readonly split: SplitCommand;
  readonly returned: readonly ReturnedRequest[];
  /**
   * Resolves to the state of the split child, once it is separated from the parent's. Undefined if the replica was
   * stopped before that.
   */
  readonly child: Promise<CounterMachine | undefined>;
}

/** Rebuilds the requests of a batch. `record` is the record that the batch has written, or would have written. */
export function requestsOf(batch: Batch, record: Uint8Array): readonly ReturnedRequest[] {
  const commands = commandsOf(record);
  const requests: ReturnedRequest[] = [];
  let [reads, failures] = [0, 0];
  for (let item = 0; item < batch.itemCount; item++) {
    const [caller, tag, index] = [batch.caller(item), batch.tag(item), batch.index(item)];
    const command = commands[index];
    if (index === localReplyItem) requests.push({ caller, tag, request: { type: "localReply" } });
    else if (index === readItem) {
      const request = batch.reads[reads++];
      if (request !== undefined) requests.push({ caller, tag, request });
    } else if (index === failureItem) {
      const error = batch.failures[failures++];
      if (error !== undefined) requests.push({ caller, tag, request: { type: "refused", error } });
    } else if (command !== undefined) {
      // A remote shard puts its reads into the record.
      const isReading = "database" in command && isRead(command);
      const request = isReading
        ? ({ type: "readInOrder", operation: command } as const)
        : ({ type: "write", command } as const);
      requests.push({ caller, tag, request });
    }
  }
  return requests;
}

/**
 * True for a request that the node itself has made: a transaction step or another split. Its caller handles the split
 * itself.
 */
export function isOfNode(request: ReturnedRequest["request"]): boolean {
  return request.type === "write" && (isStep(request.command) || isSlotChange(request.command));
}

/**
 * Fails all requests with an error that tells their callers to retry. Local replies and earlier refusals are delivered
 * as they are.
 */
export function refuseAll(returned: readonly ReturnedRequest[]): void {
  for (const { caller, tag, request } of returned) {
    if (request.type === "localReply") caller.localReply(tag);
    else caller.fail(tag, request.type === "refused" ? request.error : new ReturnedError());
    caller.flush();
  }
}

/** Entries moved in one turn of the event loop: about two milliseconds. */
export const entriesPerTurn = 1_000;

/**
 * Splits the state in slices, so that the other shards of the node keep running. Resolves to the child, or to undefined
 * if `isOver` ends it early.
 */
export async function splitState(
  machine: CounterMachine,
  clock: Pick<Clock, "endOfTurn">,
  isOver: () => boolean,
): Promise<CounterMachine | undefined> {
  const { stateSplit } = machine;
  while (stateSplit?.next(entriesPerTurn) === true) {
    await new Promise<void>((resolve) => clock.endOfTurn(resolve));
    if (isOver()) return undefined;
  }
  return stateSplit?.child;
}
