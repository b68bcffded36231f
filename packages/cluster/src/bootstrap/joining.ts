/**
 * The protocol by which a node with an empty disk joins a cluster. The node knows only the cluster secret and the
 * addresses of one or more nodes (the seeds).
 *
 *   joining node                                  seed
 *   ask               ─────────────────────────▶
 *                     ◀─────────────────────────  answer: member of a cluster
 *   join              ─────────────────────────▶  connects to the address of the joining node, to check it;
 *                     ◀─────────────────────────  the leader adds it to the node registry: joined, with name, number and other nodes
 *
 * The node asks all seeds, so that it notices if they belong to different clusters, and then joins through one. Any
 * message may be lost and is repeated. The cluster recognizes a node by its address, so a repeated request gets the
 * same number.
 *
 * If there is no cluster, all nodes wait until an operator runs `quipu cluster init` on one of them. That node first
 * marks itself as initializing, and then needs a new answer from every seed that it is empty. So of two nodes that do
 * this at the same time, at least one sees the other.
 */
import { clusterText, type PeerSelf, QuipuError, type Random } from "@quipu/core";
import {
  type BootstrapLink,
  type BootstrapState,
  type JoinRequest,
  type KnownNode,
  parseBootstrapMessage,
} from "../metadata/bootstrap-messages.ts";
import { onChange, refused } from "./conversation.ts";

/** The connections of a joining node to its seeds: the addresses that it was given. */
export interface JoiningLink extends Pick<BootstrapLink, "send" | "onMessage"> {
  /** The temporary name of this node, which is unique. */
  readonly name: string;
  /** They may include the address of this node. */
  readonly seeds: readonly string[];
  /** Returns a member of any cluster that has connected to this node since the last call. */
  takeCaller(): PeerSelf | undefined;
  /** Returns why there is no connection to a seed. `isRefusal` is true if one of the two nodes rejects the other. */
  problemOf(seed: string): { readonly text: string; readonly isRefusal: boolean } | undefined;
}

export interface JoiningOptions {
  readonly link: JoiningLink;
  readonly random: Random;
  readonly request: Omit<JoinRequest, "dialled">;
  /** False if the data directory has traces of a cluster. */
  readonly isEmpty: boolean;
  readonly onWaiting: (text: string) => void;
}

/** The identity that the cluster has given to a node that joined, and the cluster's nodes. */
export interface JoinResult {
  readonly cluster: number;
  readonly node: number;
  readonly name: string;
  readonly nodes: readonly KnownNode[];
}

/** The maximum number of seeds. A question's number encodes the incarnation, the round and the index of the seed. */
const seedsMax = 32;
const roundsMax = 2 ** 15;
/** The number of rounds for which an answer shows that its node is up. */
const freshRounds = 8;
/**
 * The number of rounds (one second) to wait for all seeds to name their cluster, since they may belong to different
 * ones.
 */
const graceRounds = 4;
/** The number of rounds after which a join request is sent again: one second. */
const repeatRounds = 4;
/**
 * The number of rounds after which the node tries to join through another seed. It is longer than the check of an
 * address takes.
 */
const timeoutRounds = 40;
/** The number of consecutive rounds after which a refused connection counts as permanent. */
const refusedRoundsMax = 8;
/** The number of rounds within which a running node connects to an address that it knows. It retries every two seconds. */
const callRounds = 12;
/** The number of rounds for which `init` waits for the answers of all seeds. */
const initRoundsMax = 32;

/** The last answer of a seed, with the rounds of the question and of the answer. */
interface Heard {
  readonly name: string;
  readonly status: BootstrapState;
  readonly askedRound: number;
  readonly round: number;
}

/**
 * The joining node's side of the join protocol. Throws INVALID_CONFIGURATION if the cluster refuses the node for good.
 */
export class Joining {
  readonly #options: JoiningOptions;
  readonly #heard: Map<string, Heard> = new Map();
  /** The seeds that have this node among their own seeds. */
  readonly #followers: Set<string> = new Set();
  /** The member that has last connected to this node. Its cluster has, or had, a node at this address. */
  #caller: (PeerSelf & { readonly round: number }) | undefined;
  /** The `init` that is being checked, or has succeeded. */
  #init: { readonly round: number; resolve(): void; reject(error: QuipuError): void } | undefined;
  readonly #refusedRounds: Map<string, number> = new Map();
  #incarnation: number;
  #round = 0;
  /** The seed through which the node is trying to join. */
  #through: { readonly seed: string; readonly sinceRound: number } | undefined;
  readonly #wait: (text: string) => void;
  #result: JoinResult | "init" | undefined;

  constructor(options: JoiningOptions) {
    this.#options = options;
    this.#wait = onChange(options.onWaiting);
    this.#incarnation = options.random.uint32();
    if (options.link.seeds.length <= seedsMax) return;
    throw refused(`--join has ${options.link.seeds.length} addresses, but the maximum is ${seedsMax}`);
  }

  /** "init" means that this node creates the cluster. */
  get result(): JoinResult | "init" | undefined {
    return this.#result;
  }

  /** Resolves when this node may create a cluster. Rejects with ABORTED if one exists, or might exist. */
  init(): Promise<void> {
    if (this.#init !== undefined) return Promise.reject(notCreated("quipu cluster init is already running here"));
    return new Promise((resolve, reject) => {
      this.#init = { round: this.#round, resolve, reject };
    });
  }

  tick(): Promise<void> {
    this.#round += 1;
    if (this.#round >= roundsMax - initRoundsMax - 1 && this.#init === undefined) this.#restartNumbering();
    const { link } = this.#options;
    for (const seed of link.seeds) link.send(seed, { type: "ask", question: this.#questionTo(seed) });
    const fresh = [...this.#heard].filter(([, { round }]) => this.#round - round < freshRounds);
    const members = fresh.flatMap(([seed, { status }]) =>
      status.state === "member" ? [{ seed, cluster: status.cluster }] : [],
    );
    const caller = link.takeCaller();
    if (caller !== undefined) this.#caller = { ...caller, round: this.#round };
    else if (this.#round - (this.#caller?.round ?? 0) > callRounds) this.#caller = undefined;
    this.#checkInit();
    const isHeard = (seed: string): boolean =>
      fresh.some(([each]) => each === seed) || link.problemOf(seed) !== undefined;
    if (members.length === 0) this.#waitForSeeds(fresh.map(([seed]) => seed));
    else if (this.#round > graceRounds || link.seeds.every(isHeard)) this.#join(members);
    return Promise.resolve();
  }

  receive(from: string, value: unknown): Promise<void> {
    const message = parseBootstrapMessage(value);
    if (message === undefined || !("question" in message)) return Promise.resolve();
    if (message.type === "ask") this.#answer(from, message.question);
    const seed = this.#seedOf(message.question);
    if (seed === undefined) return Promise.resolve();
    switch (message.type) {
      case "answer": {
        const askedRound = Math.floor(message.question / seedsMax) % roundsMax;
        const [name = ""] = message.names;
        if (askedRound >= (this.#heard.get(seed)?.askedRound ?? 0))
          this.#heard.set(seed, { name, status: message.status, askedRound, round: this.#round });
        break;
      }
      case "joined": {
        const { cluster, node, name, nodes } = message;
        this.#result ??= { cluster, node, name, nodes };
        break;
      }
      case "notJoined":
        if (message.version !== undefined) throw new QuipuError(message.version, message.text);
        if (message.isFinal) throw refused(message.text);
        this.#wait(message.text);
        break;
      default:
    }
    return Promise.resolve();
  }

  #answer(to: string, question: number): void {
    const { link, isEmpty } = this.#options;
    // A node that was admitted is no longer empty. It answers again as a member.
    if (typeof this.#result === "object") return;
    for (const [seed, { name }] of this.#heard) if (name === to) this.#followers.add(seed);
    const state = !isEmpty ? "damaged" : this.#init === undefined || to === link.name ? "empty" : "initializing";
    link.send(to, { type: "answer", question, status: { state }, names: [link.name] });
  }

  #checkInit(): void {
    const init = this.#init;
    if (init === undefined) return;
    const doubt = this.#doubtSince(init.round);
    const refusal = this.#evidenceOfCluster() ?? (this.#round - init.round >= initRoundsMax ? doubt : undefined);
    if (refusal !== undefined) {
      this.#init = undefined;
      init.reject(notCreated(refusal));
    } else if (doubt === undefined && this.#round > callRounds) {
      this.#result = "init";
      init.resolve();
    }
  }

  /** Describes what shows that a cluster exists, or is being created by another node. */
  #evidenceOfCluster(): string | undefined {
    const { link, isEmpty } = this.#options;
    const used = "previously belonged to a cluster. Rejoin with --join, or empty its data directory";
    if (!isEmpty) return `this node ${used}`;
    for (const [seed, { name, status, round }] of this.#heard) {
      if (this.#round - round >= freshRounds) continue;
      if (status.state === "member") return `${seed} already belongs to cluster ${clusterText(status.cluster)}`;
      if (status.state === "damaged") return `${seed} ${used}`;
      // The node with the higher name gives way.
      if (status.state === "initializing" && name < link.name) return `quipu cluster init is running on ${seed}`;
    }
    if (this.#caller === undefined) return undefined;
    const { name, cluster } = this.#caller;
    return `${name} of cluster ${clusterText(cluster)} expects a node at this address. To rejoin, restart this node with the address of ${name} in --join`;
  }

  /** Describes what an `init` that began in this round still waits for. */
  #doubtSince(round: number): string | undefined {
    const { seeds } = this.#options.link;
    const silent = seeds.filter((seed) => {
      const heard = this.#heard.get(seed);
      return heard?.status.state !== "empty" || heard.askedRound <= round;
    });
    if (silent.length > 0)
      return `${silent.join(", ")} did not respond and may belong to a cluster. Start every node in --join, and try again`;
    if (seeds.length === 0 || this.#followers.size > 0) return undefined;
    return `the other nodes would not find this one because it is not in their --join. Run the command on ${seeds[0]}`;
  }

  /** Restarts the numbering of questions, which runs out after a few hours of waiting. */
  #restartNumbering(): void {
    this.#incarnation = this.#options.random.uint32();
    this.#round = 0;
    this.#heard.clear();
    this.#through = undefined;
    this.#caller = undefined;
  }

  #questionTo(seed: string): number {
    return (this.#incarnation * roundsMax + this.#round) * seedsMax + this.#options.link.seeds.indexOf(seed);
  }

  /** Returns the seed to which a question was sent, or undefined if this process did not send it. */
  #seedOf(question: number): string | undefined {
    const isOwn = Math.floor(question / (roundsMax * seedsMax)) === this.#incarnation;
    return isOwn ? this.#options.link.seeds[question % seedsMax] : undefined;
  }

  /**
   * Reports why the node waits while no answering seed belongs to a cluster. Throws if a seed keeps refusing the
   * connection.
   */
  #waitForSeeds(answered: readonly string[]): void {
    const { link } = this.#options;
    const reasons = link.seeds.map((seed) => {
      if (answered.includes(seed)) return `${seed} (it is not in a cluster yet)`;
      const problem = link.problemOf(seed);
      this.#countRefusal(seed, problem);
      return problem === undefined ? `${seed} (no response yet)` : `${seed} (${problem.text})`;
    });
    const asked = reasons.length === 0 ? "this node has no --join" : reasons.join(", ");
    const evidence = this.#evidenceOfCluster();
    const next =
      evidence === undefined ? ". To create a new cluster, run this once: quipu cluster init" : `; ${evidence}`;
    this.#wait(`a cluster to join: ${asked}${next}`);
  }

  #countRefusal(seed: string, problem: ReturnType<JoiningLink["problemOf"]>): void {
    const rounds = problem?.isRefusal === true ? (this.#refusedRounds.get(seed) ?? 0) + 1 : 0;
    this.#refusedRounds.set(seed, rounds);
    if (rounds >= refusedRoundsMax) throw refused(`this node cannot join through ${seed}: ${problem?.text ?? ""}`);
  }

  #join(members: readonly { readonly seed: string; readonly cluster: number }[]): void {
    const [first] = members;
    const other = members.find(({ cluster }) => cluster !== first?.cluster);
    if (first !== undefined && other !== undefined) {
      const [one, two] = [first.seed, other.seed].sort();
      throw refused(`${one} and ${two} belong to different clusters. List the nodes of only one cluster in --join.`);
    }
    const through = this.#through;
    const isOver = through === undefined || this.#round - through.sinceRound >= timeoutRounds;
    if (isOver || members.every(({ seed }) => seed !== through.seed)) {
      const next = members.findIndex(({ seed }) => seed === through?.seed) + 1;
      const { seed } = members[next % members.length] as { readonly seed: string };
      this.#through = { seed, sinceRound: this.#round };
      this.#wait(`${seed} to admit this node to its cluster`);
    }
    const { seed, sinceRound } = this.#through as { readonly seed: string; readonly sinceRound: number };
    if ((this.#round - sinceRound) % repeatRounds !== 0) return;
    const request = { ...this.#options.request, dialled: seed };
    this.#options.link.send(seed, { type: "join", question: this.#questionTo(seed), request });
  }
}

/** Returns the error with which `quipu cluster init` is refused. */
export function notCreated(reason: string): QuipuError {
  return new QuipuError("ABORTED", `no cluster was created: ${reason}`);
}
