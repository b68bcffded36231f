/** A request to the reseller, and the model that answers it. */

/** A piece of the model's answer. */
export interface Chunk {
  readonly text: string;
  readonly tokens: number;
}

/** Answers a prompt, piece by piece. It starts only when the first piece is read, so a refused request costs nothing. */
export type Model = (prompt: string) => AsyncIterable<Chunk>;

export interface Call {
  readonly customer: string;
  /** The API key. */
  readonly key: string;
  readonly answer: AsyncIterable<Chunk>;
}
