/**
 * Replicas of one shard on a common log in memory, and remote shards that reach them with messages that a test can
 * filter. Time passes only when the test says so.
 */
import { memberId, type MemberId } from "@quipu/consensus";
import { type Random, SeededRandom } from "@quipu/core";
import { decodePeerFrame, encodePeerFrame, type PeerMessage } from "@quipu/protocol";
import { CounterMachine } from "@quipu/state";
import { RemoteShard } from "../../src/forwarding/remote-shard.ts";
import { ForwardingService } from "../../src/forwarding/forwarding-service.ts";
import { Replica, type ShardLink } from "../../src/mod.ts";
import type { ForwardingLimits } from "../../src/replica/forwarding-limits.ts";
import type { ShardHandler } from "../../src/requests/caller.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";
import { ClusterLog, CommonLog } from "../cluster-log.ts";

export interface ForwardingWorldOptions {
  readonly forwardingLimits?: Partial<ForwardingLimits>;
}

/** A node with a replica. */
export interface HostNode {
  readonly member: MemberId;
  readonly log: ClusterLog;
  replica: Replica | undefined;
  incarnation: number;
  /** True while its service refuses all requests, as that of a sick node does. */
  isAside?: boolean;
}

type Handler = (from: MemberId, message: PeerMessage) => void;

const shard = 3;
const firstForwarder = 101;

export class ForwardingWorld {
  readonly clock = new ManualClock();
  readonly random: Random;
  readonly common = new CommonLog();
  readonly hosts: HostNode[] = [];
  readonly fatal: unknown[] = [];
  /** The epoch under which the remote shards send. */
  epoch = 1;
  /** The epochs of the records that services have refused because of a split. */
  readonly epochsRefused: number[] = [];
  /** The leader that the services report. */
  leader: MemberId | undefined;
  /** One entry for each message that was sent. */
  readonly sent: string[] = [];
  /** Returns false for a message that is to be lost. */
  filter: (from: MemberId, to: MemberId, message: PeerMessage) => boolean = () => true;
  readonly #options: ForwardingWorldOptions;
  readonly #handlers = new Map<string, Handler>();
  readonly #down = new Set<MemberId>();

  private constructor(options: ForwardingWorldOptions) {
    this.#options = options;
    this.random = new SeededRandom(1);
  }

  static async open(options: ForwardingWorldOptions = {}): Promise<ForwardingWorld> {
    const world = new ForwardingWorld(options);
    for (let number = 1; number <= 3; number++) {
      const host = { member: memberId(number), log: new ClusterLog(world.common), replica: undefined, incarnation: 0 };
      world.hosts.push(host);
      world.#serve(host);
      await world.start(host);
    }
    return world;
  }

  /** Starts the node's forwarding service, which outlives the incarnations of its replica. */
  #serve(node: HostNode): void {
    const { forwardingLimits } = this.#options;
    const options = {
      shard,
      link: this.link(node.member),
      clock: this.clock,
      random: this.random,
      log: {
        append: (records: readonly Uint8Array[]) => node.log.append(records),
        isLeaderless: () => !node.log.connected,
      },
      leaderOf: () => this.leader,
      ...(forwardingLimits === undefined ? {} : { forwardingLimits }),
    };
    const host = new ForwardingService(options, handlerOf(node), () =>
      node.isAside ? undefined : node.replica?.remembered,
    );
    this.#hosts.set(node.member, host);
  }

  readonly #hosts = new Map<MemberId, ForwardingService>();

  /** Starts a new process, which reads the whole log. */
  async start(node: HostNode): Promise<void> {
    const { forwardingLimits } = this.#options;
    node.log.connected = true;
    const replica = new Replica({
      log: node.log,
      machine: new CounterMachine(),
      clock: this.clock,
      identity: { node: node.member, incarnation: ++node.incarnation },
      isShared: true,
      forwardingLimits,
      onFatal: (error) => this.fatal.push(error),
    });
    replica.remembered.listener = this.#hosts.get(node.member);
    const started = replica.start();
    await this.clock.settle();
    await started;
    node.replica = replica;
    this.#down.delete(node.member);
  }

  /** Ends the process, which loses its memory. */
  kill(node: HostNode): void {
    this.#down.add(node.member);
    const { replica } = node;
    node.replica = undefined;
    replica?.close();
    this.#serveAnew(node);
  }

  #serveAnew(node: HostNode): void {
    this.#handlers.delete(`shardRequest ${node.member}`);
    this.#serve(node);
  }

  remoteShard(number = 0, incarnation = 1): RemoteShard {
    const member = memberId(firstForwarder + number);
    return new RemoteShard({
      shard,
      link: this.link(member),
      clock: this.clock,
      random: this.random,
      identity: () => Promise.resolve({ node: member, incarnation }),
      logClock: () => ({ nowMs: () => this.clock.wallMs(), clockMs: () => 0, isClockHeard: false }),
      replicas: () => this.hosts.map((host) => host.member),
      epoch: () => this.epoch,
      onReturned: (epoch) => this.epochsRefused.push(epoch),
      onReplaced: () => this.fatal.push(new Error(`guest ${member} was replaced`)),
    });
  }

  link(member: MemberId): ShardLink {
    const peers = (): readonly MemberId[] =>
      this.hosts.map((host) => host.member).filter((host) => host !== member && !this.#down.has(host));
    return {
      member,
      peers,
      near: peers,
      send: (to, message) => this.#send(member, to, message),
      handle: (type, handler) => void this.#handlers.set(`${type} ${member}`, handler as Handler),
    };
  }

  #send(from: MemberId, to: MemberId, message: PeerMessage): void {
    this.sent.push(`${from} to ${to}: ${message.type}`);
    if (this.#down.has(from) || !this.filter(from, to, message)) return;
    const bytes = encodePeerFrame({ cluster: 1, from, to, message });
    this.clock.setTimer(0, () => this.#deliver(bytes));
  }

  #deliver(bytes: Uint8Array): void {
    const frame = decodePeerFrame(bytes.slice());
    if (frame === undefined) throw new Error("a frame does not decode");
    if (this.#down.has(frame.to)) return;
    this.#handlers.get(`${frame.message.type} ${frame.to}`)?.(frame.from, frame.message);
  }

  /** Lets time pass, in steps of a millisecond. */
  async pass(ms: number, until: () => boolean = () => false): Promise<void> {
    await this.clock.settle();
    for (let passed = 0; passed < ms && !until(); passed++) {
      this.clock.advance(1);
      await this.clock.settle();
    }
  }
}

/** Returns a handler that delegates to the node's present replica. */
function handlerOf(node: HostNode): ShardHandler & { readonly machine: CounterMachine } {
  const present = (): Replica => {
    if (node.replica === undefined) throw new Error(`node ${node.member} has no replica`);
    return node.replica;
  };
  return {
    get machine() {
      return present().machine;
    },
    get deliveringLsn() {
      return present().deliveringLsn;
    },
    get overloaded() {
      return present().overloaded;
    },
    submit: (caller, tag, request) => present().submit(caller, tag, request),
    readableNow: () => present().readableNow(),
    stampNowMs: () => present().stampNowMs(),
  };
}
