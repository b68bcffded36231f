/**
 * The peer ports of simulated nodes: the port `PeerLinks` on the simulated network. As with the real transport, a node
 * can send only to the addresses that it was told, and only if both nodes accept each other.
 *
 * A link that is silent for a while counts as unreachable. Unlike a real connection it stays open, so that frames still
 * meet cuts in one direction, and pile up in front of a paused process.
 */
import {
  formatAddress,
  invariant,
  isSameAddress,
  type Network,
  type PeerAddress,
  type PeerLinks,
  type PeerLinksOptions,
  type PeerSelf,
  type PeerStatus,
} from "@quipu/core";
import { decodeControl } from "@quipu/protocol";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import type { SimulatedNetwork } from "./network.ts";

/** The interval of heartbeats, and the silence after which a node is unreachable. Both are those of the real transport. */
const beatUs = 500_000;
const silenceUs = 3_000_000;
/** The time after which a node notices that a port has opened, closed or changed. */
const noticeUs = 1_000;

export const nameOf = (node: number): string => `n${node}`;
export const addressOf = (node: number): PeerAddress => ({ host: `10.0.0.${node}`, port: 7380 });

/** The process that opens a port. */
export interface PortOwner {
  readonly node: number;
  readonly incarnation: ProcessIncarnation;
  /** Called before each frame and message. It may end the process. */
  readonly beforeSend: () => void;
}

interface Link {
  readonly address: PeerAddress;
  /** The port at the other end. Undefined while there is none, or one of the nodes refuses the other. */
  target: PeerPort | undefined;
  /** The port that was last reached. */
  known: PeerPort | undefined;
  heardUs: number;
  isReachable: boolean;
  problem: string | undefined;
  problemKind?: PeerStatus["problemKind"];
}

type PortScheduler = Pick<Scheduler, "nowUs" | "schedule">;
type PortNetwork = Pick<SimulatedNetwork, "port" | "controlDelaysUs" | "isCutBetween" | "roundTripUs">;

/** All peer ports of a cluster. */
export class PeerPorts {
  readonly scheduler: PortScheduler;
  readonly network: PortNetwork;
  #ports: readonly PeerPort[] = [];

  constructor(scheduler: PortScheduler, network: PortNetwork) {
    this.scheduler = scheduler;
    this.network = network;
  }

  open(owner: PortOwner, options: PeerLinksOptions): PeerLinks {
    const port = new PeerPort(this, owner, options);
    this.#ports = [...this.#ports, port];
    port.setPeers(options.peers);
    return port;
  }

  /** Returns the first open port that passes the test. */
  find(isIt: (port: PeerPort) => boolean): PeerPort | undefined {
    return this.#ports.find((port) => port.isOpen && isIt(port));
  }

  /** Makes all nodes check their links soon. Call it when a port has changed, or a process has ended. */
  changed(): void {
    this.#ports = this.#ports.filter(({ isOpen }) => isOpen);
    for (const port of this.#ports) port.checkSoon();
  }
}

class PeerPort implements PeerLinks {
  readonly network: Network;
  readonly #all: PeerPorts;
  readonly #owner: PortOwner;
  readonly #options: PeerLinksOptions;
  /** The links that this node opens, by name. */
  readonly #links = new Map<string, Link>();
  /** The nodes to which a link is open. */
  readonly #linked = new Set<number>();
  #self: PeerSelf;
  #isClosed = false;
  #isCheckDue = false;
  /** The time of its last heartbeat. */
  #beatenUs = -Infinity;

  constructor(all: PeerPorts, owner: PortOwner, options: PeerLinksOptions) {
    this.#all = all;
    this.#owner = owner;
    this.#options = options;
    this.#self = options.self;
    this.network = all.network.port(owner.node, owner.incarnation, owner.beforeSend, this.#linked);
    this.#beat();
  }

  get isOpen(): boolean {
    return !this.#isClosed && this.#owner.incarnation.alive;
  }

  peers(): readonly PeerStatus[] {
    return [...this.#links].map(([name, { address, isReachable, known, problem, problemKind }]) => ({
      name,
      address,
      problem,
      problemKind,
      reachable: isReachable,
      node: known && known.#self.node,
      roundTripMs:
        isReachable && known ? this.#all.network.roundTripUs(this.#owner.node, known.#owner.node) / 1_000 : undefined,
      // Only the status shows the rest.
      queuedBytes: 0,
      bytesSent: 0,
      bytesReceived: 0,
      framesDropped: 0,
    }));
  }

  setSelf(self: PeerSelf): void {
    this.#self = self;
    this.#all.changed();
  }

  setPeers(peers: ReadonlyMap<string, PeerAddress>): void {
    for (const name of this.#links.keys()) if (!peers.has(name)) this.#links.delete(name);
    for (const [name, address] of peers) {
      const present = this.#links.get(name);
      if (name === this.#self.name || (present !== undefined && isSameAddress(present.address, address))) continue;
      const down = { target: undefined, known: undefined, heardUs: -Infinity, isReachable: false, problem: undefined };
      this.#links.set(name, { address, ...down });
    }
    this.#all.changed();
  }

  sendControl(name: string, payload: Uint8Array): void {
    const decoded = decodeControl(payload);
    invariant(decoded.fault === undefined, `sent ${decoded.fault} to ${name}`);
    const target = this.#links.get(name)?.target ?? this.#caller(name);
    if (target === undefined || !this.isOpen) return;
    this.#owner.beforeSend();
    if (!this.isOpen) return;
    const { node, incarnation } = target.#owner;
    for (const delayUs of this.#all.network.controlDelaysUs(this.#owner.node, node)) {
      this.#all.scheduler.schedule(delayUs, incarnation, () => {
        if (target.isOpen) target.#options.onControl(this.#self.name, decoded.message);
      });
    }
  }

  hostOf(name: string): string | undefined {
    const caller = this.#caller(name);
    return caller && addressOf(caller.#owner.node).host;
  }

  close(): Promise<void> {
    this.#isClosed = true;
    this.#linked.clear();
    this.#all.changed();
    return Promise.resolve();
  }

  checkSoon(): void {
    if (this.#isCheckDue) return;
    this.#isCheckDue = true;
    this.#all.scheduler.schedule(noticeUs, this.#owner.incarnation, () => {
      this.#isCheckDue = false;
      this.#check();
    });
  }

  /** Returns the port of the node with this name, if it has opened a link to this one. */
  #caller(name: string): PeerPort | undefined {
    return this.#all.find((port) => port.#self.name === name && port.#linked.has(this.#owner.node));
  }

  #beat(): void {
    this.#beatenUs = this.#all.scheduler.nowUs;
    this.#check();
    if (this.isOpen) this.#all.scheduler.schedule(beatUs, this.#owner.incarnation, () => this.#beat());
  }

  #check(): void {
    if (!this.isOpen) return;
    this.#linked.clear();
    for (const [name, link] of this.#links) {
      const { isReachable, known } = link;
      this.#connect(name, link);
      if (link.target !== undefined) this.#linked.add(link.target.#owner.node);
      if (link.isReachable !== isReachable || link.known !== known) this.#options.onReachable?.(name, link.isReachable);
    }
  }

  #connect(name: string, link: Link): void {
    const { nowUs } = this.#all.scheduler;
    const found = this.#all.find((port) => isSameAddress(port.#options.listen, link.address));
    const obstacle = found ? this.#refusalWith(found, name) : `connect ECONNREFUSED ${formatAddress(link.address)}`;
    const target = obstacle === undefined ? found : undefined;
    if (target !== link.target) link.heardUs = -Infinity;
    link.target = target;
    const isSilent = found !== undefined && !this.#hears(found);
    if (target !== undefined && !isSilent) [link.known, link.heardUs] = [target, nowUs];
    link.isReachable = nowUs - link.heardUs < silenceUs;
    link.problem = isSilent && !link.isReachable ? "no answer" : obstacle;
    if (obstacle === undefined || (isSilent && !link.isReachable)) link.problemKind = undefined;
    else link.problemKind = found !== undefined && this.#isExpected(found, name) ? "refused" : "absent";
  }

  /** A starved process is paused at almost every check, but sends its heartbeats in between. */
  #hears(other: PeerPort): boolean {
    const { node, incarnation } = other.#owner;
    const isSending = incarnation.held === undefined || this.#all.scheduler.nowUs - other.#beatenUs <= beatUs;
    return isSending && !this.#all.network.isCutBetween(this.#owner.node, node);
  }

  #isExpected(other: PeerPort, name: string): boolean {
    return other.#self.name === name || this.#options.acceptsAnyName === true;
  }

  /** Returns the reason why the handshake with `other`, which is expected to have this name, fails. */
  #refusalWith(other: PeerPort, name: string): string | undefined {
    const refusal = other.#options.admit?.(this.#self);
    if (refusal !== undefined) return `refused: ${refusal}`;
    return this.#isExpected(other, name)
      ? this.#options.admit?.(other.#self)
      : `${other.#self.name} answers at the address of ${name}`;
  }
}
