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
 */
import { QuipuError, type Random } from "@quipu/core";
import {
  type BootstrapMessage,
  type JoinRequest,
  type KnownNode,
  parseBootstrapMessage,
} from "../metadata/bootstrap-messages.ts";

/** The connections of a joining node to its seeds: the addresses that it was given. */
export interface JoiningLink {
  readonly seeds: readonly string[];
  send(seed: string, message: BootstrapMessage): void;
  onMessage(handler: (from: string, message: unknown) => void): void;
  /**
   * Returns the reason why there is no connection to a seed. `isRefusal` is true if one of the two nodes rejects the
   * other.
   */
  problemOf(seed: string): { readonly text: string; readonly isRefusal: boolean } | undefined;
}

export interface JoiningOptions {
  readonly link: JoiningLink;
  readonly random: Random;
  readonly request: Omit<JoinRequest, "dialled">;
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

/**
 * The joining node's side of the join protocol. Throws INVALID_CONFIGURATION if the cluster refuses the node for good.
 */
export class Joining {
  readonly #options: JoiningOptions;
  /** The last answer of each seed: its cluster (undefined if it has none), and the round in which it answered. */
  readonly #heard: Map<string, { readonly cluster: number | undefined; readonly round: number }> = new Map();
  readonly #refusedRounds: Map<string, number> = new Map();
  #incarnation: number;
  #round = 0;
  /** The seed through which the node is trying to join. */
  #through: { readonly seed: string; readonly sinceRound: number } | undefined;
  #waitingText = "";
  #result: JoinResult | undefined;

  constructor(options: JoiningOptions) {
    this.#options = options;
    this.#incarnation = options.random.uint32();
    if (options.link.seeds.length <= seedsMax) return;
    throw refused(`--join has ${options.link.seeds.length} addresses, at most ${seedsMax}`);
  }

  get result(): JoinResult | undefined {
    return this.#result;
  }

  tick(): Promise<void> {
    this.#round += 1;
    if (this.#round === roundsMax) this.#restartNumbering();
    const { link } = this.#options;
    for (const seed of link.seeds) link.send(seed, { type: "ask", question: this.#questionTo(seed) });
    const fresh = [...this.#heard].filter(([, { round }]) => this.#round - round < freshRounds);
    const members = fresh.flatMap(([seed, { cluster }]) => (cluster === undefined ? [] : [{ seed, cluster }]));
    const isHeard = (seed: string): boolean =>
      fresh.some(([each]) => each === seed) || link.problemOf(seed) !== undefined;
    if (members.length === 0) this.#waitForSeeds(fresh.map(([seed]) => seed));
    else if (this.#round > graceRounds || link.seeds.every(isHeard)) this.#join(members);
    return Promise.resolve();
  }

  receive(_from: string, value: unknown): Promise<void> {
    const message = parseBootstrapMessage(value);
    if (message === undefined || !("question" in message)) return Promise.resolve();
    const seed = this.#seedOf(message.question);
    if (seed === undefined) return Promise.resolve();
    switch (message.type) {
      case "answer": {
        const { status } = message;
        const cluster = status.state === "member" ? status.cluster : undefined;
        this.#heard.set(seed, { cluster, round: this.#round });
        break;
      }
      case "joined": {
        const { cluster, node, name, nodes } = message;
        this.#result ??= { cluster, node, name, nodes };
        break;
      }
      case "notJoined":
        if (message.isFinal) throw refused(message.text);
        this.#wait(message.text);
        break;
      default:
    }
    return Promise.resolve();
  }

  /** Restarts the numbering of questions, which runs out after a few hours of waiting. */
  #restartNumbering(): void {
    this.#incarnation = this.#options.random.uint32();
    this.#round = 0;
    this.#heard.clear();
    this.#through = undefined;
  }

  #questionTo(seed: string): number {
    return (this.#incarnation * roundsMax + this.#round) * seedsMax + this.#options.link.seeds.indexOf(seed);
  }

  /** Returns the seed to which a question was sent, or undefined if this process did not send it. */
  #seedOf(question: number): string | undefined {
    const isOwn = Math.floor(question / (roundsMax * seedsMax)) === this.#incarnation;
    return isOwn ? this.#options.link.seeds[question % seedsMax] : undefined;
  }

  #wait(text: string): void {
    if (text === this.#waitingText) return;
    this.#waitingText = text;
    this.#options.onWaiting(text);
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
      return problem === undefined ? `${seed} (no answer yet)` : `${seed} (${problem.text})`;
    });
    this.#wait(`a node of the cluster that this one joins: ${reasons.join(", ")}`);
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
      throw refused(`${one} and ${two} belong to different clusters. Give --join the nodes of one cluster.`);
    }
    const through = this.#through;
    const isOver = through === undefined || this.#round - through.sinceRound >= timeoutRounds;
    if (isOver || members.every(({ seed }) => seed !== through.seed)) {
      const next = members.findIndex(({ seed }) => seed === through?.seed) + 1;
      const { seed } = members[next % members.length] as { readonly seed: string };
      this.#through = { seed, sinceRound: this.#round };
      this.#wait(`${seed} to let this node into its cluster`);
    }
    const { seed, sinceRound } = this.#through as { readonly seed: string; readonly sinceRound: number };
    if ((this.#round - sinceRound) % repeatRounds !== 0) return;
    const request = { ...this.#options.request, dialled: seed };
    this.#options.link.send(seed, { type: "join", question: this.#questionTo(seed), request });
  }
}

function refused(text: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", text);
}
