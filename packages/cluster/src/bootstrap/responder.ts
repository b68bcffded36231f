/**
 * Answers the bootstrap and join messages of nodes that are not in the cluster yet. It tells them that the cluster
 * exists and which number they have, or admits them. Runs on nodes that belong to the cluster.
 */
import {
  type BootstrapLink,
  type JoinReply,
  type JoinRequest,
  parseBootstrapMessage,
} from "../metadata/bootstrap-messages.ts";

export interface BootstrapResponderOptions {
  readonly link: BootstrapLink;
  readonly cluster: number;
  /**
   * Looks a name up in the node registry. Returns undefined if it is not listed, and "unknown" if this node does not
   * know the registry yet; the other node then asks again. A node with an empty disk has to ask for its number.
   */
  readonly numberOf: (name: string) => number | "unknown" | undefined;
  /** Returns the feature level of the cluster, if this node knows it. */
  readonly featureLevel?: () => number | undefined;
  /** Admits a new node. Must not reject. Absent if this node cannot admit others. */
  readonly join?: (from: string, request: JoinRequest) => Promise<JoinReply>;
}

/** The maximum number of nodes that are being admitted at the same time. A further node asks again a second later. */
const joiningMax = 32;

/**
 * Answers nodes that want to enter the cluster. Create it as soon as the node knows its cluster, before waiting for a
 * quorum: the other initial members may be waiting for its answer.
 */
export class BootstrapResponder {
  readonly #options: BootstrapResponderOptions;
  /** The nodes that are being admitted. Their repeated requests are ignored meanwhile. */
  readonly #joining: Set<string> = new Set();

  constructor(options: BootstrapResponderOptions) {
    this.#options = options;
    options.link.onMessage((from, value) => this.#receive(from, value));
  }

  #receive(from: string, value: unknown): void {
    const message = parseBootstrapMessage(value);
    const { link, cluster, numberOf } = this.#options;
    if (message?.type === "join") void this.#join(from, message.question, message.request);
    if (message?.type !== "ask") return;
    const number = numberOf(from) ?? null;
    const status = { state: "member", cluster, number, featureLevel: this.#options.featureLevel?.() } as const;
    link.send(from, { type: "answer", question: message.question, status, names: link.names });
  }

  async #join(from: string, question: number, request: JoinRequest): Promise<void> {
    const { link, join } = this.#options;
    if (join === undefined || this.#joining.has(from) || this.#joining.size >= joiningMax) return;
    this.#joining.add(from);
    try {
      link.send(from, { ...(await join(from, request)), question });
    } finally {
      this.#joining.delete(from);
    }
  }
}
