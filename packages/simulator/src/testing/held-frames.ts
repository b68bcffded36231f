/** Holds frames in the network of a test cluster, so that a test decides in which order the nodes learn of events. */
import { metadataGroup, shardOfGroup } from "@quipu/cluster";
import { nodeOf } from "@quipu/consensus";
import { decodePeerFrame, type PeerMessage } from "@quipu/protocol";

type OneOrMore<Value> = Value | readonly Value[];

/** Selects the frames that match all the given fields. */
export interface FrameFilter {
  /** The node that wrote the message, even if another one relays it. */
  readonly from?: OneOrMore<number>;
  /** The node to which the message is addressed. */
  readonly to?: OneOrMore<number>;
  /** The consensus groups of a shard's log, by the shard's number, or the metadata group. */
  readonly log?: OneOrMore<number | "metadata">;
  /** One consensus group, by its number. */
  readonly group?: OneOrMore<number>;
  readonly type?: OneOrMore<PeerMessage["type"]>;
  readonly where?: (message: PeerMessage) => boolean;
}

export class HeldFrames {
  /** The messages that were held so far, oldest first. */
  readonly messages: PeerMessage[] = [];
  readonly #filter: FrameFilter;
  /** Each function sends one held frame on. Undefined once the hold has ended. */
  #waiting: (() => void)[] | undefined = [];

  constructor(filter: FrameFilter) {
    this.#filter = filter;
  }

  /** Ends the hold. The frames arrive in order, unless another hold takes them. */
  release(): void {
    for (const sendOn of this.#waiting ?? []) sendOn();
    this.drop();
  }

  /** Ends the hold, and loses its frames. */
  drop(): void {
    this.#waiting = undefined;
  }

  /** Called by the network for each frame that is about to arrive. Returns true if the frame is held. */
  take(bytes: Uint8Array, sendOn: () => void): boolean {
    if (this.#waiting === undefined) return false;
    const frame = decodePeerFrame(bytes);
    if (frame === undefined) return false;
    const { message } = frame;
    const filter = this.#filter;
    const group = "group" in message ? message.group : undefined;
    const isHeld =
      matches(filter.from, nodeOf(frame.from)) &&
      matches(filter.to, nodeOf(frame.to)) &&
      matches(filter.type, message.type) &&
      matches(filter.group, group) &&
      matches(filter.log, group === undefined ? undefined : logOf(group)) &&
      (filter.where?.(message) ?? true);
    if (!isHeld) return false;
    this.messages.push(message);
    this.#waiting.push(sendOn);
    return true;
  }
}

function logOf(group: number): number | "metadata" {
  return group === metadataGroup ? "metadata" : shardOfGroup(group);
}

function matches(wanted: OneOrMore<number | string> | undefined, found: number | string | undefined): boolean {
  return wanted === undefined || [wanted].flat().some((each) => each === found);
}
