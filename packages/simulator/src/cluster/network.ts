/**
 * The simulated network of a cluster. Frames are lost, delayed, duplicated, reordered, damaged, and replayed seconds
 * later. Links are slow, hold a limited number of bytes, and are cut in one or both directions.
 *
 * If bits flip in the stream that carries the frames, the connection ends at the first detected error and loses
 * everything in flight. Reconnecting takes a while.
 *
 * A frame is addressed to a member. It goes to the process that listens under that id when it arrives, even if that is
 * a later incarnation.
 */
import type { Network, Random } from "@quipu/core";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import { DamagedStream } from "./damaged-stream.ts";
import type { DirectedLink } from "./partitions.ts";
import type { ClusterSwarm, NetworkRates } from "./swarm.ts";

export interface SimulatedNetworkOptions {
  readonly scheduler: Scheduler;
  readonly random: Random;
  readonly rates: NetworkRates & Pick<ClusterSwarm, "portsRefuse">;
  /** False during healing, when frames only have latency. */
  readonly faulty: () => boolean;
  /** Called when a fault hits a frame that `node` sent. */
  readonly met: (fault: string, node: number) => void;
  /** Called for every frame as it is sent, before any fault. */
  readonly onSend: (node: number, from: number, to: number, frame: Uint8Array) => void;
  /** Called for every frame that arrives at a listening process. */
  readonly onArrival: (node: number, from: number, frame: Uint8Array) => void;
}

interface Listener {
  readonly node: number;
  readonly incarnation: ProcessIncarnation;
  readonly onFrame: (from: number, frame: Uint8Array) => boolean | void;
  readonly onDown: ((member: number) => void) | undefined;
}

/** One direction between two nodes. */
interface Link {
  readonly ends: DirectedLink;
  stream: DamagedStream;
  /** The time until which the link is reconnecting. */
  brokenUntilUs: number;
  isCut: boolean;
  slowUs: number;
  bytesInProgress: number;
  /** The arrival time of the last frame that was sent in order. */
  lastDueUs: number;
}

interface KeptFrame {
  readonly from: number;
  readonly to: number;
  readonly bytes: Uint8Array;
}

const perTenThousand = 10_000;
/** The number of old frames that are kept for replay. */
const keptFramesMax = 64;
/** The longest delay of a replayed frame: long enough to span elections, restarts and pauses. */
const replayUsMax = 8_000_000;
/** The longest time to reconnect. It models the backoff of the transport. */
const reconnectUsMax = 1_000_000;
/** The longest extra delay of a reordered frame. */
const reorderUsMax = 30_000;

export class SimulatedNetwork {
  readonly #options: SimulatedNetworkOptions;
  readonly #listeners = new Map<number, Listener>();
  readonly #links = new Map<number, Link>();
  /** The node of each past or present member. */
  readonly #nodes = new Map<number, number>();
  readonly #kept: KeptFrame[] = [];
  #frames = 0;

  constructor(options: SimulatedNetworkOptions) {
    this.#options = options;
  }

  /** Frames sent so far. */
  get frames(): number {
    return this.#frames;
  }

  /** Bytes in progress on the fullest link. */
  get linkBytesInProgressMax(): number {
    return Math.max(0, ...[...this.#links.values()].map((link) => link.bytesInProgress));
  }

  /**
   * Returns the `Network` port for one incarnation of `node`. It reaches only the nodes in `linked`.
   * `beforeSend` may end that incarnation.
   */
  port(node: number, incarnation: ProcessIncarnation, beforeSend: () => void, linked: ReadonlySet<number>): Network {
    let own = 0;
    return {
      listen: (member, onFrame, onDown) => {
        own = member;
        this.#nodes.set(member, node);
        this.#listeners.set(member, { node, incarnation, onFrame, onDown });
      },
      send: (to, frame) => {
        if (!incarnation.alive) return;
        beforeSend();
        if (incarnation.alive) this.#send(node, own, to, frame, linked);
      },
      peers: () =>
        [...this.#listeners]
          .filter(([member, listener]) => listener.incarnation.alive && member !== own && linked.has(listener.node))
          .map(([member]) => member)
          .sort((left, right) => left - right),
    };
  }

  /** Removes the listeners of a process that has ended, and resets its connections. */
  disconnect(incarnation: ProcessIncarnation): void {
    for (const [member, listener] of this.#listeners) {
      if (listener.incarnation !== incarnation) continue;
      this.#listeners.delete(member);
      for (const other of this.#listeners.values()) this.#reportDown(member, other, "port of a dead node refused");
      for (const link of this.#links.values()) {
        if (link.ends.includes(listener.node)) link.stream = new DamagedStream();
      }
    }
  }

  /** Usually tells `to` soon that the port of `member` refuses connections. Frames of that member may still follow. */
  #reportDown(member: number, to: Listener, fault: string): void {
    const { rates, random, scheduler, met } = this.#options;
    if (!rates.portsRefuse || random.chance(1, 5)) return;
    met(fault, to.node);
    scheduler.schedule(random.below(reorderUsMax), to.incarnation, () => to.onDown?.(member));
  }

  /** Draws the delay of each copy of a control message that arrives: none if it is lost, two if it is repeated. */
  controlDelaysUs(from: number, to: number): readonly number[] {
    const { random, rates, faulty, scheduler } = this.#options;
    const hit = (chance: number): boolean => chance > 0 && faulty() && random.below(perTenThousand) < chance;
    const link = this.#link(from, to);
    if (link.isCut || scheduler.nowUs < link.brokenUntilUs || hit(rates.frameLost + rates.frameDamaged)) return [];
    const delayUs = this.#delayUs(link, hit(rates.frameReordered));
    return hit(rates.frameRepeated) ? [delayUs, this.#delayUs(link, true)] : [delayUs];
  }

  /** The time of a ping and its answer, without jitter. */
  roundTripUs(one: number, other: number): number {
    return 2 * this.#options.rates.latencyUs + this.#link(one, other).slowUs + this.#link(other, one).slowUs;
  }

  /** True if the link is cut in at least one direction. */
  isCutBetween(one: number, other: number): boolean {
    return this.#link(one, other).isCut || this.#link(other, one).isCut;
  }

  setCut(links: readonly DirectedLink[], isCut: boolean): void {
    for (const [from, to] of links) this.#link(from, to).isCut = isCut;
    // A firewall may refuse connections to a node that is alive.
    for (const [member, { node }] of isCut ? this.#listeners : []) {
      const others = [...this.#listeners.values()].filter((other) =>
        links.some(([from, to]) => from === other.node && to === node),
      );
      for (const other of others) this.#reportDown(member, other, "port of a live node refused");
    }
  }

  setSlow(links: readonly DirectedLink[], slowUs: number): void {
    for (const [from, to] of links) this.#link(from, to).slowUs = slowUs;
  }

  heal(): void {
    for (const link of this.#links.values()) {
      // Existing connections stay, even if their stream is damaged.
      link.isCut = false;
      link.slowUs = 0;
    }
    this.#kept.length = 0;
  }

  #send(node: number, from: number, to: number, frame: Uint8Array, linked: ReadonlySet<number>): void {
    const { random, rates, faulty, met, onSend } = this.#options;
    this.#frames += 1;
    onSend(node, from, to, frame);
    const target = this.#nodes.get(to);
    if (target === undefined || !linked.has(target)) return;
    const link = this.#link(node, target);
    if (!faulty()) {
      if (!link.isCut) this.#carry(link, from, to, frame, this.#delayUs(link, false));
      return;
    }
    if (link.isCut) {
      met("frame cut off", node);
      return;
    }
    const hit = (chance: number): boolean => chance > 0 && random.below(perTenThousand) < chance;
    if (hit(rates.frameLost)) {
      met("frame lost", node);
      return;
    }
    if (hit(rates.frameReplayed)) this.#keep({ from, to, bytes: frame.slice() }, node);
    if (hit(rates.frameRepeated)) {
      met("frame repeated", node);
      this.#carry(link, from, to, frame.slice(), this.#delayUs(link, true));
    }
    let bytes = frame;
    if (hit(rates.frameDamaged) && frame.length > 0) {
      met("frame damaged", node);
      bytes = frame.slice();
      const at = random.below(bytes.length);
      bytes[at] = (bytes[at] as number) ^ (1 << random.below(8));
    }
    const isReordered = hit(rates.frameReordered);
    if (isReordered) met("frame overtaken", node);
    this.#carry(link, from, to, bytes, this.#delayUs(link, isReordered));
  }

  #delayUs(link: Link, isOutOfOrder: boolean): number {
    const { random, rates, scheduler } = this.#options;
    const delayUs = rates.latencyUs + random.below(rates.jitterUs + 1) + link.slowUs;
    if (isOutOfOrder) return delayUs + random.below(reorderUsMax);
    const dueUs = Math.max(scheduler.nowUs + delayUs, link.lastDueUs + 1);
    link.lastDueUs = dueUs;
    return dueUs - scheduler.nowUs;
  }

  #carry(link: Link, from: number, to: number, bytes: Uint8Array, delayUs: number): void {
    const { scheduler, rates } = this.#options;
    // A link that is not full accepts a frame of any size. Otherwise a steady flow of small frames would keep large
    // ones out.
    if (link.bytesInProgress >= rates.linkBytesMax || scheduler.nowUs < link.brokenUntilUs) return;
    link.bytesInProgress += bytes.length;
    const { stream } = link;
    const chunk = rates.streamDamaged === 0 ? undefined : this.#inStream(link, bytes);
    scheduler.schedule(delayUs, undefined, () => {
      link.bytesInProgress -= bytes.length;
      if (chunk === undefined) this.#arrive(from, to, bytes);
      // Drop the chunk if its connection has ended meanwhile.
      else if (stream === link.stream) this.#receive(link, from, to, chunk);
    });
  }

  /** Encodes a frame for the stream, and sometimes flips one bit. */
  #inStream(link: Link, frame: Uint8Array): Uint8Array {
    const { random, rates, faulty, met } = this.#options;
    const chunk = DamagedStream.encode(frame);
    if (!faulty() || random.below(perTenThousand) >= rates.streamDamaged) return chunk;
    met("stream damaged", link.ends[0]);
    // The header is short, so aim at it half of the time.
    const at = random.below(random.chance(1, 2) ? chunk.length - frame.length : chunk.length);
    chunk[at] = (chunk[at] as number) ^ (1 << random.below(8));
    return chunk;
  }

  #receive(link: Link, from: number, to: number, chunk: Uint8Array): void {
    const { scheduler, random } = this.#options;
    const frames = link.stream.receive(chunk);
    if (frames?.every((frame) => this.#arrive(from, to, frame)) === true) return;
    link.stream = new DamagedStream();
    link.brokenUntilUs = scheduler.nowUs + random.below(reconnectUsMax);
  }

  /** Delivers a frame. Returns false if the receiver found it damaged. */
  #arrive(from: number, to: number, bytes: Uint8Array): boolean {
    const { scheduler, onArrival } = this.#options;
    const listener = this.#listeners.get(to);
    if (listener === undefined || !listener.incarnation.alive) return true;
    const take = (): boolean => {
      onArrival(listener.node, from, bytes);
      return listener.onFrame(from, bytes) !== false;
    };
    // A paused process finds the frame in its socket when it resumes.
    if (listener.incarnation.held === undefined) {
      scheduler.enter(listener.incarnation);
      return take();
    }
    scheduler.schedule(0, listener.incarnation, take);
    return true;
  }

  /** Keeps a copy of a frame, and replays one of the kept frames much later. */
  #keep(frame: KeptFrame, node: number): void {
    const { random, scheduler, faulty, met } = this.#options;
    this.#kept.push(frame);
    if (this.#kept.length > keptFramesMax) this.#kept.shift();
    scheduler.schedule(random.below(replayUsMax), undefined, () => {
      if (!faulty()) return;
      const old = this.#kept[random.below(Math.max(1, this.#kept.length))];
      if (old === undefined) return;
      met("very late frame", node);
      this.#arrive(old.from, old.to, old.bytes.slice());
    });
  }

  #link(from: number, to: number): Link {
    const key = (from << 16) | to;
    const known = this.#links.get(key);
    if (known !== undefined) return known;
    const stream = new DamagedStream();
    const link: Link = {
      ends: [from, to],
      stream,
      brokenUntilUs: 0,
      isCut: false,
      slowUs: 0,
      bytesInProgress: 0,
      lastDueUs: 0,
    };
    this.#links.set(key, link);
    return link;
  }
}
