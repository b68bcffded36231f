/**
 * Sends and receives the messages of one member: encodes frames, dispatches incoming ones by type, drops those that are
 * damaged or from another cluster, and relays frames between members that cannot reach each other. One per node, shared
 * by all its groups.
 */
import type { MemberId } from "@quipu/consensus";
import { invariant, type Network } from "@quipu/core";
import {
  decodePeerFrame,
  encodePeerFrame,
  isOfUnknownType,
  type Links,
  type PeerFrame,
  type PeerMessage,
} from "@quipu/protocol";
import { PeerRoutes } from "./peer-routes.ts";

export type PeerMessageType = PeerMessage["type"];

export type PeerHandler<Type extends PeerMessageType> = (
  from: MemberId,
  message: Extract<PeerMessage, { readonly type: Type }>,
) => void;

/** Counts of frames that were dropped, by reason, and of frames that were relayed. */
export interface PeerHubStatistics {
  /** Frames relayed between two other members that cannot reach each other. */
  readonly passedOn: number;
  /** Bytes that are not a frame: damaged in transit, or of another version. */
  readonly damaged: number;
  readonly otherCluster: number;
  /**
   * Frames addressed to another member that this one cannot reach either, for example one that used this address
   * before.
   */
  readonly otherAddressee: number;
  /** Frames whose sender is not the member that the transport reports, if that member has no link to the sender. */
  readonly otherSender: number;
  /** Messages without a handler, or of a type that only a newer version knows. Not an error. */
  readonly unhandled: number;
}

export interface PeerHub {
  readonly member: MemberId;
  /**
   * Other members that can be addressed now, directly or through a relay, whether they are in a configuration or not.
   */
  peers(): readonly MemberId[];
  /** The peers to which this node periodically reports its state; see {@link nearMembers}. */
  near(): readonly MemberId[];
  /** Without ticks and beats, all routes are direct. */
  readonly routes: Pick<PeerRoutes, "near" | "tick" | "beat" | "forget" | "isLinkedWithAll" | "nextHops">;
  /**
   * Sends a message, as a best effort. A message to this member itself is also delivered, without the network, and
   * never before this returns.
   */
  send(to: MemberId, message: PeerMessage): void;
  /** Registers the handler for a message type; one per type. */
  handle<Type extends PeerMessageType>(type: Type, handler: PeerHandler<Type>): void;
  /** Registers the handler for the network's hints that the process of a member has ended: see {@link Network.listen}. */
  handleDown(handler: (member: MemberId) => void): void;
  statistics(): PeerHubStatistics;
}

export interface PeerHubOptions {
  readonly network: Network;
  /** The cluster's id, below 2^48. Frames of other clusters are dropped. */
  readonly cluster: number;
  readonly member: MemberId;
  /** Returns true for a message that this member neither sends nor receives at present. It still relays such messages. */
  readonly mutes?: ((message: PeerMessage) => boolean) | undefined;
}

export function openPeerHub(options: PeerHubOptions): PeerHub {
  const hub = new FramingPeerHub(options);
  options.network.listen(
    options.member,
    (from, frame) => hub.onFrame(from, frame),
    (member) => hub.onDown?.(member as MemberId),
  );
  return hub;
}

class FramingPeerHub implements PeerHub {
  readonly member: MemberId;
  readonly routes: PeerRoutes;
  onDown?: (member: MemberId) => void;
  readonly #network: Network;
  readonly #cluster: number;
  readonly #handlers: Map<PeerMessageType, (from: MemberId, message: PeerMessage) => void> = new Map();
  readonly #mutes: PeerHubOptions["mutes"];
  readonly #counts = { passedOn: 0, damaged: 0, otherCluster: 0, otherAddressee: 0, otherSender: 0, unhandled: 0 };

  constructor(options: PeerHubOptions) {
    this.member = options.member;
    this.#network = options.network;
    this.#cluster = options.cluster;
    this.#mutes = options.mutes;
    this.routes = new PeerRoutes({
      member: options.member,
      network: options.network,
      sendDirectly: (to, links) => {
        options.network.send(to, encodePeerFrame({ cluster: this.#cluster, from: this.member, to, message: links }));
      },
    });
  }

  peers(): readonly MemberId[] {
    return this.routes.peers();
  }

  near(): readonly MemberId[] {
    const peers = this.routes.peers();
    const { near } = this.routes;
    return near === undefined ? peers : peers.filter((peer) => near.has(peer));
  }

  send(to: MemberId, message: PeerMessage): void {
    if (this.#mutes?.(message) === true) return;
    if (to === this.member) {
      void Promise.resolve().then(() => this.#dispatch(to, message));
      return;
    }
    this.routes.sentTo(to);
    const relay = this.routes.relayTo(to);
    const frame = encodePeerFrame({ cluster: this.#cluster, from: this.member, to, message });
    // Send on both routes: a link that was silent recently may only be slow. Receivers handle duplicates.
    if (relay !== undefined) this.#network.send(relay, frame.slice());
    this.#network.send(to, frame);
  }

  handle<Type extends PeerMessageType>(type: Type, handler: PeerHandler<Type>): void {
    invariant(!this.#handlers.has(type), `two handlers for messages of type ${type}`);
    this.#handlers.set(type, handler as unknown as PeerHandler<PeerMessageType>);
  }

  handleDown(handler: (member: MemberId) => void): void {
    this.onDown = handler;
  }

  statistics(): PeerHubStatistics {
    return { ...this.#counts };
  }

  /**
   * Handles an incoming frame. Returns false if it is damaged. An intact frame that only a later version understands is
   * accepted, so that links survive rolling upgrades.
   */
  onFrame(from: number, bytes: Uint8Array): boolean {
    const frame = decodePeerFrame(bytes);
    if (frame === undefined) {
      const isUnknown = isOfUnknownType(bytes);
      this.#counts[isUnknown ? "unhandled" : "damaged"]++;
      return isUnknown;
    }
    if (frame.cluster !== this.#cluster) this.#counts.otherCluster++;
    else if (frame.to !== this.member) this.#passOn(from as MemberId, frame, bytes);
    else if (frame.from !== from && !this.routes.mayPassOn(from as MemberId, frame.from)) this.#counts.otherSender++;
    else if (frame.message.type === "links") this.#heardLinks(from, frame.from, frame.message);
    else {
      if (frame.from === from) this.routes.heardFrom(frame.from);
      this.#dispatch(frame.from, frame.message);
    }
    return true;
  }

  /** Links messages must arrive directly. A relayed one would claim a direct link that does not exist. */
  #heardLinks(from: number, member: MemberId, links: Links): void {
    if (from === member) this.routes.onLinks(member, links);
    else this.#counts.otherSender++;
  }

  /**
   * Relays only frames that come directly from their sender, to members with a direct link: at most one relay per
   * frame.
   */
  #passOn(from: MemberId, frame: PeerFrame, bytes: Uint8Array): void {
    if (frame.from !== from || !this.routes.reaches(frame.to)) {
      this.#counts.otherAddressee++;
      return;
    }
    this.#counts.passedOn++;
    this.#network.send(frame.to, bytes);
  }

  #dispatch(from: MemberId, message: PeerMessage): void {
    const handler = this.#handlers.get(message.type);
    if (handler === undefined) this.#counts.unhandled++;
    else if (this.#mutes?.(message) !== true) handler(from, message);
  }
}
