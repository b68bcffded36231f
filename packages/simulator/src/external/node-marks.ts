/** The marks that one node keeps in its data directory about logs on an external service. */
import type { Mark, MarkStore } from "@quipu/log";

export class NodeMarks implements MarkStore {
  readonly #marks: Map<string, Mark> = new Map();

  /** Number of the newest batch; 0 if there is none. */
  get newest(): number {
    return Math.max(0, ...[...this.#marks.values()].map(({ number }) => number));
  }

  load(log: string): Mark | undefined {
    return this.#marks.get(log);
  }

  keep(log: string, mark: Mark): void {
    this.#marks.set(log, mark);
  }

  remove(log: string): void {
    this.#marks.delete(log);
  }

  close(): void {
    // The marks stay for the node's next incarnation.
  }
}
