/**
 * The loop that owns a node's turn, for all of its shards (docs/design/turn.md).
 *
 * While the event loop reads sockets, the parts of a node only collect: a command joins its shard's open batch, a
 * message steps its consensus core, a frame joins its peer's buffer. Each part that has collected something requests a
 * stage. When no input is left, {@link Turn} runs the stages in one fixed order. So however much has arrived, a turn
 * costs one record for each shard, one write to each peer and client before the sync and one after it, and one sync.
 *
 * The order decides only what travels together. Nothing relies on it for safety: an acknowledgement does not exist
 * before its sync has returned.
 */
import type { Clock, Stage } from "./ports.ts";

type Work = () => void;

export class Turn {
  readonly #atEndOfInput: (run: Work) => void;
  readonly #requested: Record<Stage, Work[]> = { input: [], close: [], announce: [], send: [], store: [], reply: [] };
  /** The number of callbacks in `#requested`. */
  #count = 0;
  /** True from the first request until the end of the turn. */
  #isDue = false;

  /** `atEndOfInput` calls its argument once, when the event loop has read all waiting input. */
  constructor(atEndOfInput: (run: Work) => void) {
    this.#atEndOfInput = atEndOfInput;
  }

  /** Calls `work` once, when the loop next begins `stage`: in this turn if that is still ahead, or else in the next. */
  request(work: Work, stage: Stage = "input"): void {
    this.#requested[stage].push(work);
    this.#count++;
    this.#schedule();
  }

  #run(): void {
    const { input, close, announce, send, store, reply } = this.#requested;

    // Input that had to wait for the sockets: ticks, and the rest of long pipelines.
    this.#drain(input);
    // Each shard turns its open batch into a record. Its core proposes the record, or it is forwarded to the leader.
    this.#drain(close);
    // Each group tells its members the commit position, unless those records already carry it.
    this.#drain(announce);
    // One write to each peer and client. They leave before the sync, so that all disks work at the same time.
    this.#drain(send);
    this.#drain(reply);

    // One frame with the entries of all groups, and one sync. On a fast disk this blocks, and then the cores learn what
    // is stored, and the shards apply what that commits. On a slow disk the same happens later, as input of a new turn.
    this.#drain(store);

    // The acknowledgements and replies that the sync has made possible.
    this.#drain(announce);
    this.#drain(send);
    this.#drain(reply);
  }

  /** Runs the work that a stage has now. What that requests for the same stage waits, so a turn always ends. */
  #drain(requested: Work[]): void {
    if (requested.length === 0) return;
    const end = requested.length;
    let done = 0;
    try {
      while (done < end) (requested[done++] as Work)();
    } finally {
      requested.splice(0, done);
      this.#count -= done;
    }
  }

  #schedule(): void {
    if (this.#isDue || this.#count === 0) return;
    this.#isDue = true;
    this.#atEndOfInput(this.#take);
  }

  /** If some work throws, the rest stays for the next turn. */
  readonly #take = (): void => {
    try {
      this.#run();
    } finally {
      this.#isDue = false;
      this.#schedule();
    }
  };
}

/** The work of one part in one stage. It runs once, however often it was requested. */
export class TurnTask {
  readonly #clock: Pick<Clock, "endOfTurn">;
  readonly #stage: Stage;
  readonly #run: Work;
  #isRequested = false;

  constructor(clock: Pick<Clock, "endOfTurn">, stage: Stage, work: Work) {
    this.#clock = clock;
    this.#stage = stage;
    this.#run = (): void => {
      this.#isRequested = false;
      work();
    };
  }

  request(): void {
    if (this.#isRequested) return;
    this.#isRequested = true;
    this.#clock.endOfTurn(this.#run, this.#stage);
  }
}
