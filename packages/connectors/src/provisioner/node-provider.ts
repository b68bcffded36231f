/** Whoever has machines for a cluster: starts nodes that join it, and takes back nodes that the cluster does not need any more. */
export interface NodeProvider {
  /** For messages: "./provider". */
  readonly name: string;
  /** Resolves when a new node is on its way; to its name, if that is known. */
  add(): Promise<string | undefined>;
  /** The node has left the cluster. Resolves when its machine is about to stop, or is gone already: it may be asked again after a failure. */
  remove(name: string): Promise<void>;
}

/** In words for the operator. */
export class ProviderFailure extends Error {
  /** It is not asked again before this time. */
  readonly pauseMs: number;

  constructor(message: string, pauseMs: number = 0) {
    super(message);
    this.pauseMs = pauseMs;
  }
}
