/**
 * Sends commands again that were on their way to a shard when it was split (decision 0041): in their order, by the new map, and
 * before anything newer of the same client. So clients notice nothing.
 */
import type { Lsn } from "@quipu/core";
import type { ShardMap, SlotSet } from "@quipu/routing";
import { type DatabaseOperation, operationsOf, type SessionCommand } from "@quipu/state";
import { isOfNode, type TakenBack } from "../replica/taken-back.ts";
import type { Caller, HandlerRequest } from "../requests/caller.ts";
import { SentBack } from "../requests/sent-back.ts";
import { isHoldCommand } from "../transactions/hold-shares.ts";
import { slotNone } from "./crossings.ts";
import { Lane, type LaneOwner } from "./lane.ts";
import { isWhole, onlyShard, reachOf } from "./reach.ts";
import { commandOf, type TransactionalCommand } from "./requests.ts";

/** The ways of the router. Each answers at `place`. */
export interface Ways {
  readonly map: () => ShardMap;
  /** The lane of a caller that comes from the door of the only shard. */
  readonly laneOf: (caller: Caller) => Lane;
  readonly owner: LaneOwner;
  readonly submit: (caller: Caller, tag: number, request: HandlerRequest<Lsn>) => void;
  readonly toShard: (shard: number, lane: Lane, place: number, request: HandlerRequest<Lsn>) => void;
  readonly toEveryShard: (lane: Lane, place: number, operation: DatabaseOperation) => void;
  readonly asShares: (lane: Lane, place: number, command: SessionCommand) => void;
  readonly asTransaction: (lane: Lane, place: number, command: TransactionalCommand) => void;
}

/** `slots`: those that the shard had before. */
export function sendAgain(ways: Ways, takenBack: readonly TakenBack[], slots: SlotSet): void {
  for (const { caller, tag, request } of takenBack) {
    if (caller.sentBack !== undefined && request.type !== "refused") caller.sentBack(request, slots);
    else if (isOfNode(request)) {
      caller.fail(tag, new SentBack());
      caller.flush();
    } else if (caller instanceof Lane && caller.owner !== ways.owner) {
      // Clients that know clusters have a router of their own.
      caller.owner.sendAgain([{ caller, tag, request }], slots);
    } else if (caller instanceof Lane) {
      caller.sendInTurn(tag, () => {
        if (request.type === "refused") caller.fail(tag, request.error);
        else resend(ways, caller, tag, request);
        caller.flush();
      });
    } else if (request.type === "refused") {
      const lane = ways.laneOf(caller);
      lane.fail(lane.take(tag, slotNone), request.error);
      lane.flush();
    } else ways.submit(caller, tag, request);
  }
}

/** `place`: that of the command in its lane, where it has been since it came. */
export function resend(ways: Ways, lane: Lane, place: number, request: HandlerRequest<Lsn>): void {
  if (request.type === "ride") return lane.ride(place);
  const command = commandOf(request);
  if (isWhole(command)) return lane.sendAlone(place, () => ways.toEveryShard(lane, place, command));
  // A hold may have got parts on the other shard. Those that a batch takes have all counters in one slot.
  const isOnHold = command.type !== "session" && operationsOf(command).some(isHoldCommand);
  const only = isOnHold ? undefined : onlyShard(reachOf(ways.map(), command));
  if (only !== undefined) return ways.toShard(only, lane, place, request);
  lane.sendAlone(place, () => {
    if (command.type === "session") ways.asShares(lane, place, command);
    else ways.asTransaction(lane, place, command);
  });
}
