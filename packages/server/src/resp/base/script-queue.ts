/**
 * A wait queue that admits the long scripts of all connections to the log one after another
 * (docs/design/state-machine.md#step-budget). Everything in the log has to be applied before the next command of any
 * client, so long scripts wait here, where other commands can overtake them. None is refused. Users take turns, so that
 * one with many connections delays the others no more than one with a single connection.
 *
 * A script is expected to take as many steps as it has taken lately on this node. Short ones never wait. Loops mostly
 * depend on arguments, so a call with much larger arguments than earlier calls counts as long.
 */
import { type Clock, int64Parse, stringOfBytes } from "@quipu/core";
import { type Command, type CounterMachine, type Operation, operationsOf, scriptName } from "@quipu/state";

/**
 * The limit on the expected steps of all requests in progress: about ten milliseconds of work. A request with more runs
 * alone.
 */
const stepsMax = 300_000;
/**
 * A request with fewer expected steps is short. A connection's whole window (step-window.ts) of short requests stays
 * within `stepsMax`.
 */
const shortStepsMax = stepsMax / 64;
/**
 * A request loses its turn after this time, so that others continue. It is then waiting for something else, such as a
 * transaction or a lost majority.
 */
const turnMsMax = 1_000;
/**
 * The time for which an expectation is cached before the replicas are asked again. A node may have hundreds of
 * replicas.
 */
const freshMs = 10;
/**
 * The maximum number of scripts with an expectation. Applications have far fewer, unless they generate a new text for
 * each call.
 */
const scriptsMax = 4_096;

/** The number of arguments whose sizes are tracked separately. All further ones count as one. */
const argumentsMax = 16;
/** The minimum size of an argument; smaller ones are rounded up to it. */
const sizeMin = 16;
/** An argument longer than this is not parsed as a number. */
const numberBytesMax = 32;

type Call = Pick<Extract<Operation, { readonly type: "runScript" }>, "hash" | "source" | "keys" | "args">;

interface Expectation {
  steps: number;
  askedAtMs: number;
  /** The largest {@link sizesOf} of the calls that have had a turn. */
  sizes: readonly number[];
  /** The highest step count since `sizes` was last reset. */
  stepsOfSizes: number;
}

/** The turn of a request that is in progress. */
export interface Turn {
  /** Ends the turn. Call it when the request has its reply. */
  end(): void;
}

interface Waiting {
  readonly calls: readonly Call[];
  readonly start: (turn: Turn) => void;
}

export class ScriptQueue {
  readonly #clock: Pick<Clock, "endOfTurn" | "monotonicMs" | "setTimer">;
  readonly #machines: () => readonly Pick<CounterMachine, "stepsOfScript" | "wouldKeepScript">[];
  /** Expectations by script name. */
  readonly #expected = new Map<string, Expectation>();
  /**
   * The expected steps of a script that this node has not seen yet. It halves with each new script that turns out to be
   * short.
   */
  #stepsOfNew = stepsMax;
  #stepsInProgress = 0;
  /** Waiting requests by user, next user first; then by connection, in the order of arrival. */
  readonly #waiting = new Map<string | undefined, Map<object, Waiting>>();
  #isScheduled = false;

  /** `machines` returns the state machines of this node's replicas. */
  constructor(
    clock: Pick<Clock, "endOfTurn" | "monotonicMs" | "setTimer">,
    machines: () => readonly Pick<CounterMachine, "stepsOfScript" | "wouldKeepScript">[],
  ) {
    this.#clock = clock;
    this.#machines = machines;
  }

  /** True if the command has scripts that are long, or new. Such a command has to {@link ScriptQueue.enter}. */
  concerns(command: Command): boolean {
    return this.#stepsOf(callsOf(command)) >= shortStepsMax;
  }

  /**
   * Calls `start` when the command may go to the log, perhaps at once. A connection has at most one command in the
   * queue.
   */
  enter(connection: object, user: string | undefined, command: Command, start: (turn: Turn) => void): void {
    const wasEmpty = this.#waiting.size === 0;
    const own = this.#waiting.get(user) ?? new Map<object, Waiting>();
    this.#waiting.set(user, own.set(connection, { calls: callsOf(command), start }));
    if (wasEmpty && !this.#isScheduled) this.#startNext();
  }

  /**
   * Removes the command of a closed connection, so that the limit on clients also bounds the queue. Returns false if
   * the connection had none.
   */
  leave(connection: object): boolean {
    for (const [user, own] of this.#waiting) {
      if (!own.delete(connection)) continue;
      if (own.size === 0) this.#waiting.delete(user);
      return true;
    }
    return false;
  }

  #stepsOf(calls: readonly Call[]): number {
    let steps = 0;
    for (const call of calls) {
      const { hash } = call;
      const expected = this.#expected.get(scriptName(hash));
      if (expected !== undefined) {
        if (this.#clock.monotonicMs() - expected.askedAtMs >= freshMs) this.#refresh(hash, expected);
        if (isMuchLarger(call, expected)) return stepsMax;
      }
      steps += expected?.steps ?? Math.max(this.#stepsOfNew, shortStepsMax);
      if (steps >= stepsMax) return stepsMax;
    }
    return steps;
  }

  #refresh(hash: Uint8Array, expected: Expectation): void {
    expected.steps = this.#stepsTaken(hash) ?? expected.steps;
    expected.askedAtMs = this.#clock.monotonicMs();
    // The step count no longer reflects the long calls, so forget their argument sizes too.
    const isShorter = expected.stepsOfSizes > 2 * Math.max(expected.steps, shortStepsMax);
    if (isShorter) expected.sizes = [];
    expected.stepsOfSizes = Math.max(expected.steps, isShorter ? 0 : expected.stepsOfSizes);
  }

  /** Returns the steps that the script has taken lately, or undefined if no replica of this node has run it. */
  #stepsTaken(hash: Uint8Array): number | undefined {
    const taken = this.#machines().flatMap((machine) => machine.stepsOfScript(hash) ?? []);
    return taken.length === 0 ? undefined : Math.max(...taken);
  }

  #startNext(): void {
    // A user with more requests moves to the end of the map, where this loop reaches it again.
    for (const [user, own] of this.#waiting) {
      const [connection, { calls, start }] = own.entries().next().value as [object, Waiting];
      const steps = Math.ceil(this.#stepsOf(calls));
      if (this.#stepsInProgress + steps > stepsMax) return;
      own.delete(connection);
      this.#waiting.delete(user);
      if (own.size > 0) this.#waiting.set(user, own);
      start(this.#begin(calls, steps));
    }
  }

  #begin(calls: readonly Call[], steps: number): Turn {
    const added = calls.filter(({ hash }) => this.#add(hash));
    this.#stepsInProgress += steps;
    let hasEnded = false;
    const end = (): void => {
      if (hasEnded) return;
      hasEnded = true;
      cancel();
      this.#stepsInProgress -= steps;
      for (const call of added) this.#learn(call);
      for (const call of calls) this.#learnSizes(call);
      if (this.#isScheduled) return;
      // Start the next script after the commands that other clients have sent meanwhile.
      this.#isScheduled = true;
      this.#clock.endOfTurn(() => {
        this.#isScheduled = false;
        this.#startNext();
      });
    };
    const cancel = this.#clock.setTimer(turnMsMax, end);
    return { end };
  }

  /**
   * Registers a new script, or returns false if it is known. Further calls of a new script wait until the first has
   * shown how long it takes.
   */
  #add(hash: Uint8Array): boolean {
    if (this.#expected.has(scriptName(hash))) return false;
    if (this.#expected.size >= scriptsMax) this.#expected.clear();
    this.#expected.set(scriptName(hash), expectationOf(stepsMax));
    return true;
  }

  /**
   * Learns from the first call of a script. If it has run only on other nodes, it counts as short, and only the window
   * limits it.
   */
  #learn({ hash, source }: Call): void {
    const steps = this.#stepsTaken(hash);
    const wasUnknown = source === null && this.#machines().some((machine) => machine.wouldKeepScript(hash));
    this.#stepsOfNew = Math.max(steps ?? 0, this.#stepsOfNew / 2);
    if (steps === undefined && wasUnknown) this.#expected.delete(scriptName(hash));
    else this.#expected.set(scriptName(hash), expectationOf(steps ?? 0));
  }

  /** Records the argument sizes of a finished call. The script's step count now reflects calls of this size. */
  #learnSizes(call: Call): void {
    const expected = this.#expected.get(scriptName(call.hash));
    if (expected === undefined || !isMuchLarger(call, expected)) return;
    this.#refresh(call.hash, expected);
    const [before, sizes] = [expected.sizes, sizesOf(call)];
    const length = Math.max(before.length, sizes.length);
    expected.sizes = Array.from({ length }, (_, at) => Math.max(before[at] ?? 0, sizes[at] ?? 0));
  }
}

function expectationOf(steps: number): Expectation {
  return { steps, askedAtMs: -Infinity, sizes: [], stepsOfSizes: 0 };
}

function isMuchLarger(call: Call, { sizes }: Expectation): boolean {
  return sizesOf(call).some((size, at) => size > 2 * Math.max(sizeMin, sizes[at] ?? 0));
}

/** The number of keys and arguments, then the size of each argument: its length, or its magnitude if it is a number. */
function sizesOf({ keys, args }: Call): readonly number[] {
  const sizes = [keys.length + args.length];
  for (let index = 0; index < args.length; index++) {
    const word = args[index] as Uint8Array;
    const at = 1 + Math.min(index, argumentsMax);
    const number = word.length > numberBytesMax ? 0 : Number(int64Parse(word) ?? stringOfBytes(word));
    sizes[at] = Math.max(sizes[at] ?? 0, word.length, Math.abs(number) || 0);
  }
  return sizes;
}

function callsOf(command: Command): readonly Call[] {
  return operationsOf(command).filter((operation) => operation.type === "runScript" || operation.type === "readScript");
}
