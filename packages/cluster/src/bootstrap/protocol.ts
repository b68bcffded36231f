/**
 * The protocol by which nodes that were started with the same list of names form one cluster, or find the existing one.
 *
 * It is a two-phase commit. The coordinator (the first name) proposes a cluster once every listed node has answered, is
 * empty and has the same list. Each node stores the proposal and acknowledges it. When all have, the coordinator
 * commits durably. The others keep asking until some node reports that the cluster exists. So a node that hears of a
 * cluster that is not on its disk must have lost that disk. It joins under a new generation, and never gets the vote of
 * an initial member.
 *
 * At most one proposal is committed (J2 in docs/design/membership.md#bootstrap):
 * - A coordinator commits only the proposal that its own disk accepted last.
 * - A coordinator that replaces another's proposal on some node first gets that other coordinator's acceptance.
 * - Acknowledgements count only for the incarnation of the coordinator that asked for them.
 * - A proposal names the one that it expects to replace, so a delayed proposal is ignored.
 */
import { type Random, unreachable } from "@quipu/core";
import type { ClusterFailpoint } from "@quipu/shard";
import {
  type BootstrapLink,
  type BootstrapState,
  isSameNames,
  parseBootstrapMessage,
  type Proposal,
} from "../metadata/bootstrap-messages.ts";
import { onChange, refused } from "./conversation.ts";
import type { DirectoryKind } from "./directory.ts";
import type { BootstrapRegister } from "./register.ts";

/** The outcome of the bootstrap protocol for one node. */
export type BootstrapResult =
  /** The result on every initial member, including the coordinator: the proposal that it accepted was committed. */
  | { readonly type: "initialMember"; readonly proposal: Proposal }
  | { readonly type: "joiner"; readonly cluster: number; readonly node: number; readonly featureLevel?: number };

export interface BootstrapProtocolOptions {
  readonly link: BootstrapLink;
  readonly random: Random;
  readonly register: BootstrapRegister;
  readonly kind: DirectoryKind;
  readonly onWaiting: (text: string) => void;
  readonly failpoint: ClusterFailpoint | undefined;
}

interface Heard {
  readonly status: BootstrapState;
  readonly names: readonly string[];
  readonly round: number;
}

/** The number of rounds for which an answer shows that its node is up. */
const freshRounds = 8;
/**
 * The number of rounds to keep asking if no answering member knows this node. A lagging member may learn of it
 * meanwhile.
 */
const refusedRoundsMax = 12;
/**
 * The number of rounds in one incarnation. A question's number encodes both, so that answers to an earlier incarnation
 * are recognized.
 */
const roundsMax = 2 ** 20;

interface Attempt {
  readonly proposal: Proposal;
  /** The nodes that have stored the proposal. */
  readonly accepted: Set<string>;
  /** The nodes to which the proposal was sent. */
  readonly sent: Set<string>;
}

export class BootstrapProtocol {
  readonly #options: BootstrapProtocolOptions;
  readonly #heard: Map<string, Heard> = new Map();
  #incarnation: number;
  #round = 0;
  #refusedRounds = 0;
  /** The proposal that this node is trying to commit as coordinator. */
  #attempt: Attempt | undefined;
  readonly #wait: (text: string) => void;
  #result: BootstrapResult | undefined;

  constructor(options: BootstrapProtocolOptions) {
    this.#options = options;
    this.#wait = onChange(options.onWaiting);
    this.#incarnation = options.random.uint32();
  }

  /** The outcome, or undefined until there is one. It is set once, and the owner makes it durable. */
  get result(): BootstrapResult | undefined {
    return this.#result;
  }

  /**
   * Runs one round. Calls of `tick` and `receive` must not overlap. Rejects with the reason if the node cannot
   * continue.
   */
  async tick(): Promise<void> {
    if (this.#result !== undefined) return;
    this.#round += 1;
    if (this.#round === roundsMax) this.#restartNumbering();
    for (const name of this.#others) this.#options.link.send(name, { type: "ask", question: this.#question });
    await this.#advance(true);
  }

  async receive(from: string, value: unknown): Promise<void> {
    const message = parseBootstrapMessage(value);
    if (message === undefined || !this.#others.includes(from)) return;
    switch (message.type) {
      case "ask": {
        const { link } = this.#options;
        const status = this.#stateFor(from);
        link.send(from, { type: "answer", question: message.question, status, names: link.names });
        return;
      }
      case "answer": {
        const age = this.#question - message.question;
        if (age < 0 || age >= freshRounds) return;
        const round = this.#round - age;
        if (round < (this.#heard.get(from)?.round ?? 0)) return;
        this.#heard.set(from, { status: message.status, names: message.names, round });
        break;
      }
      case "propose":
        if (this.#result === undefined) await this.#onPropose(from, message.proposal, message.expects);
        return;
      case "accepted":
        if (this.#attempt?.proposal.cluster === message.cluster) this.#attempt.accepted.add(from);
        break;
      case "join":
      case "joined":
      case "notJoined":
        return;
      default:
        return unreachable(message);
    }
    if (this.#result === undefined) await this.#advance(false);
  }

  /** Restarts the numbering of questions, which runs out after a few days of waiting. */
  #restartNumbering(): void {
    this.#incarnation = this.#options.random.uint32();
    this.#round = 0;
    this.#heard.clear();
  }

  get #me(): string {
    return this.#options.link.name;
  }

  get #others(): readonly string[] {
    return this.#options.link.names.filter((name) => name !== this.#me);
  }

  get #question(): number {
    return this.#incarnation * roundsMax + this.#round;
  }

  /** The proposal that is on this node's disk. */
  get #accepted(): Proposal | undefined {
    return this.#options.register.value;
  }

  #stateFor(name: string): BootstrapState {
    const result = this.#result;
    if (result?.type === "initialMember") {
      const index = result.proposal.names.indexOf(name);
      return { state: "member", cluster: result.proposal.cluster, number: index < 0 ? null : index + 1 };
    }
    const { kind } = this.#options;
    const accepted = this.#accepted;
    if (kind !== "empty" || accepted === undefined) return { state: kind };
    return { state: "bootstrap", cluster: accepted.cluster, coordinator: accepted.coordinator };
  }

  /** Takes the next step, based on the recent answers. */
  async #advance(isTick: boolean): Promise<void> {
    const fresh = new Map([...this.#heard].filter(([, { round }]) => this.#round - round < freshRounds));
    const members = [...fresh].flatMap(([name, { status }]) =>
      status.state === "member" ? [{ name, ...status }] : [],
    );
    if (members.length > 0) this.#follow(members, isTick);
    else await this.#bootstrap(fresh, isTick);
  }

  // A cluster exists

  #follow(
    members: readonly (Extract<BootstrapState, { state: "member" }> & { readonly name: string })[],
    isTick: boolean,
  ): void {
    const [first] = members;
    const other = members.find(({ cluster }) => cluster !== first?.cluster);
    if (first === undefined) return;
    if (other !== undefined) {
      const clusters = `${first.name} belongs to cluster ${first.cluster}, ${other.name} to cluster ${other.cluster}`;
      throw refused(`${clusters}: a node cannot join both. List the nodes of only one cluster.`);
    }
    const { cluster } = first;
    const accepted = this.#accepted;
    if (accepted?.cluster === cluster) {
      this.#result = { type: "initialMember", proposal: accepted };
      return;
    }
    const listed = members.find(({ number }) => typeof number === "number")?.number;
    if (typeof listed === "number") {
      const featureLevel = Math.max(...members.map((member) => member.featureLevel ?? 0));
      this.#result = { type: "joiner", cluster, node: listed, ...(featureLevel > 0 && { featureLevel }) };
      return;
    }
    this.#wait(`${first.name} to admit this node to its cluster`);
    if (!isTick || members.some(({ number }) => number === "unknown")) return;
    if (++this.#refusedRounds < refusedRoundsMax) return;
    throw refused(
      `cluster ${cluster} exists and has no node named ${this.#me}. To join it, start this node with --join`,
    );
  }

  // No cluster exists yet

  async #bootstrap(fresh: ReadonlyMap<string, Heard>, isTick: boolean): Promise<void> {
    const { link, kind } = this.#options;
    const { names } = link;
    const mismatch = [...fresh].find(([, heard]) => !isSameNames(heard.names, names));
    if (mismatch !== undefined) {
      const lists = `${mismatch[0]} was started with ${mismatch[1].names.join(", ")}, this node with ${names.join(", ")}`;
      return this.#wait(`the nodes list different peers: ${lists}`);
    }
    const isDamaged = (name: string): boolean =>
      (name === this.#me ? kind : fresh.get(name)?.status.state) === "damaged";
    const damaged = names.filter(isDamaged);
    if (damaged.length > 0) {
      const lost = `the data directory of ${damaged.join(", ")} has lost its node identity`;
      return this.#wait(
        `${lost}: it can rejoin its cluster, but cannot bootstrap a new one. To bootstrap a new cluster, empty it.`,
      );
    }
    const absent = this.#others.filter((name) => !fresh.has(name));
    if (absent.length > 0)
      return this.#wait(`a response from ${absent.join(", ")}: bootstrapping a cluster requires all of its nodes`);
    const [coordinator] = names;
    if (coordinator !== this.#me) return this.#wait(`${coordinator}, which is creating the cluster`);
    await this.#propose(fresh, isTick);
  }

  async #propose(fresh: ReadonlyMap<string, Heard>, isTick: boolean): Promise<void> {
    const attempt = this.#presentAttempt();
    const { proposal, accepted, sent } = attempt;
    const isAgreed = (name: string): boolean => accepted.has(name);
    for (const name of this.#options.link.names.filter((each) => !isAgreed(each))) {
      const before = name === this.#me ? this.#accepted : acceptedBy(fresh.get(name)?.status);
      if (this.#mustWaitFor(before, name, attempt)) continue;
      if (name === this.#me) {
        if (before?.cluster !== proposal.cluster) await this.#options.register.store(proposal);
        accepted.add(name);
      } else if (isTick || !sent.has(name)) {
        sent.add(name);
        this.#options.link.send(name, { type: "propose", proposal, expects: before?.cluster ?? 0 });
      }
    }
    const missing = this.#options.link.names.filter((name) => !isAgreed(name));
    const isEnough = missing.length === 0 || this.#options.failpoint === "commit-before-all-accepted";
    if (isEnough && isAgreed(this.#me)) this.#result = { type: "initialMember", proposal };
    else this.#wait(`${missing.join(", ")} to join the new cluster`);
  }

  /**
   * Returns the attempt in progress. Starts one if there is none, or if this node has since accepted another proposal.
   */
  #presentAttempt(): Attempt {
    if (this.#attempt !== undefined) return this.#attempt;
    const { link, random } = this.#options;
    const last = this.#accepted;
    const isMine = last?.coordinator === this.#me && isSameNames(last.names, link.names);
    // After a restart, the coordinator resumes its own earlier proposal.
    const proposal = isMine ? last : { cluster: drawCluster(random), coordinator: this.#me, names: link.names };
    this.#attempt = { proposal, accepted: new Set(), sent: new Set() };
    return this.#attempt;
  }

  /**
   * True if the proposal `before` on node `name` may not be replaced yet. Its coordinator may be committing it right
   * now, and must first accept our proposal.
   */
  #mustWaitFor(
    before: Pick<Proposal, "cluster" | "coordinator"> | undefined,
    name: string,
    { proposal, accepted }: Attempt,
  ): boolean {
    if (before === undefined || before.cluster === proposal.cluster) return false;
    const { coordinator } = before;
    if (coordinator === this.#me || coordinator === name || accepted.has(coordinator)) return false;
    return this.#options.link.names.includes(coordinator);
  }

  async #onPropose(from: string, proposal: Proposal, expects: number): Promise<void> {
    const { link, kind } = this.#options;
    if (kind !== "empty" || proposal.coordinator !== from || !isSameNames(proposal.names, link.names)) return;
    if (this.#accepted?.cluster !== proposal.cluster) {
      if (expects !== (this.#accepted?.cluster ?? 0)) return;
      await this.#options.register.store(proposal);
      this.#attempt = undefined;
    }
    link.send(from, { type: "accepted", cluster: proposal.cluster });
  }
}

function acceptedBy(status: BootstrapState | undefined): Pick<Proposal, "cluster" | "coordinator"> | undefined {
  return status?.state === "bootstrap" ? status : undefined;
}

/** Draws a random cluster id from 1 to 2^48 - 1, the range that fits into a network frame. */
export function drawCluster(random: Random): number {
  return Math.max(1, random.uint32() * 0x1_0000 + random.below(0x1_0000));
}
