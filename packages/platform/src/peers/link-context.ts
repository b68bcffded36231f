/** The services that a node provides to each of its links. */
import type { Traffic } from "@quipu/core";
import type { LinkHello } from "@quipu/protocol";
import type { ConnectionServices } from "./peer-connection.ts";
import type { RefusalLog } from "./refusal-log.ts";
import type { PeerTlsSettings } from "./tls.ts";

export interface LinkContext extends ConnectionServices {
  readonly secret: Uint8Array;
  readonly tls: PeerTlsSettings | undefined;
  readonly refusals: RefusalLog;
  /** Creates a hello with a new nonce. */
  newHello(): LinkHello;
  /** True if this node knows only the addresses of the others, and accepts any node that answers there. */
  readonly acceptsAnyName: boolean;
  /** Returns why a node with this identity is refused although it has the secret, or undefined. */
  refusalOf(own: LinkHello, other: LinkHello): string | undefined;
  trafficOf(name: string): Traffic;
  onControl(name: string, payload: Uint8Array): string | undefined;
  /** Returns false if the datagram is damaged. */
  onDatagram(member: number, frame: Uint8Array): boolean;
}
