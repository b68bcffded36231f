/**
 * How a node with an empty disk becomes part of a cluster whose nodes it does not know: it has the address of one or several, and the secret.
 *
 *   joining node                                  node that it asks
 *   ask               ─────────────────────────▶
 *                     ◀─────────────────────────  answer: member of a cluster
 *   join              ─────────────────────────▶  connects to the address of the joining node, to check it;
 *                     ◀─────────────────────────  the leader adds it to the node registry: joined, with name, number and other nodes
 *
 * It asks all, so that it never joins one of two clusters by chance, and joins through one. Any message may be lost and is repeated: the
 * cluster recognizes a node by its address, so a repeated request gets the same number.
 */
import { QuipuError, type Random } from "@quipu/core";
import {
  type BootstrapMessage,
  type JoinRequest,
  type KnownNode,
  parseBootstrapMessage,
} from "../metadata/bootstrap-messages.ts";

/** The addresses that the node was given, and what it hears from there. */
export interface JoiningLink {
  readonly seeds: readonly string[];
  send(seed: string, message: BootstrapMessage): void;
  onMessage(handler: (from: string, message: unknown) => void): void;
  /** Why there is no connection to a seed. `isRefusal`: one of the two nodes does not accept the other. */
  problemOf(seed: string): { readonly text: string; readonly isRefusal: boolean } | undefined;
}

export interface JoiningOptions {
  readonly link: JoiningLink;
  readonly random: Random;
  readonly request: Omit<JoinRequest, "dialled">;
  readonly onWaiting: (text: string) => void;
}

export interface JoinResult {
  readonly cluster: number;
  readonly node: number;
  readonly name: string;
  readonly nodes: readonly KnownNode[];
}

/** Each question has its own number: this process, the round, and the seed that was asked. */
const seedsMax = 32;
const roundsMax = 2 ** 15;
/** An answer to a question of so many rounds ago no longer says that its node is there. */
const freshRounds = 8;
/** All seeds have so many rounds, a second, to say which cluster they belong to: they may be of different ones. */
const graceRounds = 4;
/** A request to join is repeated after so many rounds: a second. */
const repeatRounds = 4;
/** Then another seed is asked to let the node in: longer than it takes to check an address. */
const timeoutRounds = 40;
/** A refusal that lasts for so many rounds will not go away by itself. */
const refusedRoundsMax = 8;

export class Joining {
  readonly #options: JoiningOptions;
  /** By seed: the cluster to which it belongs, or undefined, and when it said so. */
  readonly #heard: Map<string, { readonly cluster: number | undefined; readonly round: number }> = new Map();
  readonly #refusedRounds: Map<string, number> = new Map();
  #incarnation: number;
  #round = 0;
  /** Asked to let the node in. */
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
    if (this.#round === roundsMax) this.#beginAnew();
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
        const { standing } = message;
        const cluster = standing.state === "member" ? standing.cluster : undefined;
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

  /** After some hours of waiting: the numbers of questions are used up. */
  #beginAnew(): void {
    this.#incarnation = this.#options.random.uint32();
    this.#round = 0;
    this.#heard.clear();
    this.#through = undefined;
  }

  #questionTo(seed: string): number {
    return (this.#incarnation * roundsMax + this.#round) * seedsMax + this.#options.link.seeds.indexOf(seed);
  }

  /** Undefined: this process did not ask that. */
  #seedOf(question: number): string | undefined {
    const isOwn = Math.floor(question / (roundsMax * seedsMax)) === this.#incarnation;
    return isOwn ? this.#options.link.seeds[question % seedsMax] : undefined;
  }

  #wait(text: string): void {
    if (text === this.#waitingText) return;
    this.#waitingText = text;
    this.#options.onWaiting(text);
  }

  /** No seed belongs to a cluster, as far as they answer. */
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
