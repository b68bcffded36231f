/**
 * Divides the work between the two connections of a pair of nodes, of which each has opened one.
 *
 * Both nodes send on the one that the node with the lower name has opened, so that TCP's acknowledgments travel with
 * the frames of the other direction. They need not agree on that, because each reads both connections.
 */
import type { LinkHello } from "@quipu/protocol";
import type { PeerConnection } from "./peer-connection.ts";

/** The connection that the other node has opened, and the identity that it has proven there. */
interface AcceptedLink {
  readonly connection: PeerConnection;
  readonly hello: LinkHello | undefined;
}

/** With more bytes than this in one beat, a ping could measure this node's own queue instead of the network. */
const bulkBytesMin = 256 * 1024;

export class LinkPair {
  /** Carries all that this node sends. */
  readonly main: PeerConnection;
  /** Undefined unless the same process has also connected to this node. */
  readonly #spare: PeerConnection | undefined;

  constructor(ownName: string, dialled: PeerConnection, hello: LinkHello, accepted: AcceptedLink | undefined) {
    const isSame = accepted?.hello?.process === hello.process && accepted.hello.member === hello.member;
    const other = isSame ? accepted.connection : undefined;
    const sendsOnOther = other?.isDuplex === true && hello.name < ownName;
    this.main = sendsOnOther ? other : dialled;
    this.#spare = sendsOnOther ? dialled : other;
  }

  /** The time of the last round trip, or of one in progress if that is longer. */
  get roundTripMs(): number | undefined {
    const spare = this.#spare ?? this.main;
    const { roundTripMs } = spare.measuredMs > this.main.measuredMs ? spare : this.main;
    return roundTripMs === undefined ? undefined : Math.max(roundTripMs, this.main.overdueMs, spare.overdueMs);
  }

  /** Call it after the beat of both connections. */
  beat(): void {
    const spare = this.#spare ?? this.main;
    // If the node hangs, the spare must close together with the main connection, or the node would still look reachable.
    spare.shareSilence(this.main);
    if (this.main.isInUse) (this.main.bytesOfLastBeat < bulkBytesMin ? this.main : spare).ping();
  }
}
