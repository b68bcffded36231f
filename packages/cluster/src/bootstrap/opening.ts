/**
 * A node that was alone so far is started with a list of others for the first time: its cluster is opened to them. The others are empty,
 * and join it. Whoever is there is asked first: two nodes that each have data are two clusters, and clients that were told of
 * both would count a part here and a part there.
 *
 * The node does not wait for others that are not there: it has all the data, and serves.
 */
import { QuipuError } from "@quipu/core";
import { type BootstrapLink, parseBootstrapMessage } from "../metadata/bootstrap-messages.ts";

/** Rounds of questions until those that do not answer are taken for absent: a second. */
const roundsMax = 4;

export class Opening {
  readonly #link: BootstrapLink;
  readonly #cluster: number;
  readonly #silent: Set<string>;
  #rounds = 0;

  constructor(link: BootstrapLink, cluster: number) {
    this.#link = link;
    this.#cluster = cluster;
    this.#silent = new Set(link.names.filter((name) => name !== link.name));
  }

  /** Everybody was asked. */
  get result(): true | undefined {
    return this.#silent.size === 0 || this.#rounds > roundsMax ? true : undefined;
  }

  tick(): Promise<void> {
    this.#rounds += 1;
    for (const name of this.#silent) this.#link.send(name, { type: "ask", question: this.#rounds });
    return Promise.resolve();
  }

  /** Rejects with INVALID_CONFIGURATION where another node belongs to another cluster. */
  receive(from: string, value: unknown): Promise<void> {
    const message = parseBootstrapMessage(value);
    if (message?.type === "ask") {
      const standing = { state: "member", cluster: this.#cluster, number: "unknown" } as const;
      this.#link.send(from, { type: "answer", question: message.question, standing, names: this.#link.names });
    }
    if (message?.type !== "answer") return Promise.resolve();
    const { standing } = message;
    if (standing.state === "member" && standing.cluster !== this.#cluster)
      return Promise.reject(twoClusters(this.#link.name, from));
    this.#silent.delete(from);
    return Promise.resolve();
  }
}

function twoClusters(name: string, other: string): QuipuError {
  const text = `${name} and ${other} each have data of their own, and a cluster can begin with those of one node only`;
  return new QuipuError("INVALID_CONFIGURATION", `${text}. Start the other nodes with an empty --data.`);
}
