/**
 * Opens a single-node cluster to other nodes, when it is first started with a list of peers. The peers must be empty,
 * and join it.
 *
 * The node first asks the reachable peers whether they belong to another cluster. Two nodes that each have data are two
 * clusters, and clients that use both would split their counts between them. The node does not wait for unreachable
 * peers: it has all the data, and serves.
 */
import { QuipuError } from "@quipu/core";
import { type BootstrapLink, parseBootstrapMessage } from "../metadata/bootstrap-messages.ts";

/** The number of rounds after which a silent peer counts as absent: one second. */
const roundsMax = 4;

/** Asks the listed peers for their cluster, to check that none belongs to another one. */
export class PeerCheck {
  readonly #link: BootstrapLink;
  readonly #cluster: number;
  readonly #silent: Set<string>;
  readonly #roundsMax: number;
  #rounds = 0;

  /** With `needsAll`, no peer times out. */
  constructor(link: BootstrapLink, cluster: number, needsAll: boolean = false) {
    this.#roundsMax = needsAll ? Infinity : roundsMax;
    this.#link = link;
    this.#cluster = cluster;
    this.#silent = new Set(link.names.filter((name) => name !== link.name));
  }

  /** True when every peer has answered or timed out. */
  get result(): true | undefined {
    return this.#silent.size === 0 || this.#rounds > this.#roundsMax ? true : undefined;
  }

  tick(): Promise<void> {
    this.#rounds += 1;
    for (const name of this.#silent) this.#link.send(name, { type: "ask", question: this.#rounds });
    return Promise.resolve();
  }

  /** Handles a peer's message. Rejects with INVALID_CONFIGURATION if the peer belongs to another cluster. */
  receive(from: string, value: unknown): Promise<void> {
    const message = parseBootstrapMessage(value);
    if (message?.type === "ask") {
      const status = { state: "member", cluster: this.#cluster, number: "unknown" } as const;
      this.#link.send(from, { type: "answer", question: message.question, status, names: this.#link.names });
    }
    if (message?.type !== "answer") return Promise.resolve();
    const { status } = message;
    if (status.state === "member" && status.cluster !== this.#cluster)
      return Promise.reject(twoClusters(this.#link.name, from));
    this.#silent.delete(from);
    return Promise.resolve();
  }
}

function twoClusters(name: string, other: string): QuipuError {
  const text = `${name} and ${other} both contain data, but a new cluster can start with the data of only one node`;
  return new QuipuError("INVALID_CONFIGURATION", `${text}. Start one of them with an empty --data.`);
}
