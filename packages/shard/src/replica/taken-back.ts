/**
 * Commands that were on their way to a shard when it was split (decision 0041). None of them was done, or ever will be. The replica gives
 * them back in their order, and the router sends them again by the new map.
 */
import type { Clock, Lsn, QuipuError } from "@quipu/core";
import { commandsOf, type CounterMachine, isRead, isStep, type SplitCommand } from "@quipu/state";
import type { Caller, HandlerRequest } from "../requests/caller.ts";
import { SentBack } from "../requests/sent-back.ts";
import { type Batch, placeFailure, placeRead, placeLocalReply } from "./batch.ts";

export interface TakenBack {
  readonly caller: Caller;
  readonly tag: number;
  /** `refused`: the reply is known, but has to wait for the caller's earlier commands. */
  readonly request: HandlerRequest<Lsn> | { readonly type: "refused"; readonly error: QuipuError };
}

/** A replica has applied a split. */
export interface SplitApplied {
  readonly split: SplitCommand;
  readonly takenBack: readonly TakenBack[];
  /** The state of the new shard, when it is divided from that of the old one. Undefined: the replica was stopped before. */
  readonly child: Promise<CounterMachine | undefined>;
}

/** `record`: what the batch has written, or would have. */
export function requestsOf(batch: Batch, record: Uint8Array): readonly TakenBack[] {
  const commands = commandsOf(record);
  const requests: TakenBack[] = [];
  let [reads, failures] = [0, 0];
  for (let item = 0; item < batch.itemCount; item++) {
    const [caller, tag, place] = [batch.caller(item), batch.tag(item), batch.place(item)];
    const command = commands[place];
    if (place === placeLocalReply) requests.push({ caller, tag, request: { type: "localReply" } });
    else if (place === placeRead) {
      const request = batch.reads[reads++];
      if (request !== undefined) requests.push({ caller, tag, request });
    } else if (place === placeFailure) {
      const error = batch.failures[failures++];
      if (error !== undefined) requests.push({ caller, tag, request: { type: "refused", error } });
    } else if (command !== undefined) {
      // A guest has its reads in the record.
      const isReading = "database" in command && isRead(command);
      const request = isReading
        ? ({ type: "readInOrder", operation: command } as const)
        : ({ type: "write", command } as const);
      requests.push({ caller, tag, request });
    }
  }
  return requests;
}

/** Steps of transactions, and another split: their callers know what to do. */
export function isOfNode(request: TakenBack["request"]): boolean {
  return request.type === "write" && (isStep(request.command) || request.command.type === "split");
}

/** Tells all of them to retry. */
export function refuseAll(takenBack: readonly TakenBack[]): void {
  for (const { caller, tag, request } of takenBack) {
    if (request.type === "localReply") caller.localReply(tag);
    else caller.fail(tag, request.type === "refused" ? request.error : new SentBack());
    caller.flush();
  }
}

/** Entries moved in one turn of the event loop: about two milliseconds. */
export const entriesPerTurn = 1_000;

/** Divides the state in slices, so that the other shards of the node go on. */
export async function divideState(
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
