/**
 * The interface to a source of machines: it starts nodes that join the cluster, and takes back nodes that the cluster
 * no longer needs.
 */
export interface NodeProvider {
  /** The provider's name for messages, such as "./provider". */
  readonly name: string;
  /** Requests a new node. Resolves, to its name if that is known, when the node is being started. */
  add(): Promise<string | undefined>;
  /**
   * Takes back a node that has left the cluster. Resolves when its machine is about to stop or is already gone. May be
   * called again after a failure.
   */
  remove(name: string): Promise<void>;
}

/** A failure of a provider, with a message for the operator. */
export class ProviderFailure extends Error {
  /** The time to wait before the provider is called again, in milliseconds. */
  readonly pauseMs: number;

  constructor(message: string, pauseMs: number = 0) {
    super(message);
    this.pauseMs = pauseMs;
  }
}
