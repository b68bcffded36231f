/** On a node that belongs to a cluster: tells nodes that do not belong to one yet that the cluster exists and which number they have, or lets them in. */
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
   * The number of that name in the cluster's registry; undefined: it is not in it; "unknown": this node does not know the
   * registry yet, and is asked again. Only members of the cluster are told numbers by their own disk.
   */
  readonly numberOf: (name: string) => number | "unknown" | undefined;
  /** Lets a new node in. Must not reject. Absent: this node cannot. */
  readonly join?: (from: string, request: JoinRequest) => Promise<JoinReply>;
}

/** Nodes that are being let in at the same time; a further one asks again a second later. */
const joiningMax = 32;

/**
 * To be made as soon as the node knows its cluster, before it waits for a quorum: the other initial members may be waiting for this very word.
 */
export class BootstrapResponder {
  readonly #options: BootstrapResponderOptions;
  /** Nodes that are being let in. They repeat their request in the meantime. */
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
    const standing = { state: "member", cluster, number } as const;
    link.send(from, { type: "answer", question: message.question, standing, names: link.names });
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
