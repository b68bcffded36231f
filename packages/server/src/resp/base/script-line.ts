/**
 * Lets the long scripts of all connections into the log one after another (decision 0063). Whatever is in the log has to be applied before
 * the next command of any client, so they wait here, where other commands pass them. None is refused. Users take turns, so
 * that one with many connections delays the others no more than one with a single connection.
 *
 * A script is expected to take as many steps as it has taken lately on this node. Short ones never wait. Loops mostly depend on
 * arguments, so a call with much larger ones than the script has had counts as long.
 */
import type { Clock } from "@quipu/core";
import { type Command, type CounterMachine, type Operation, operationsOf, scriptName } from "@quipu/state";

/** Expected steps of the requests in progress: some ten milliseconds. A request with more goes alone. */
const stepsMax = 300_000;
/** A connection's whole window (step-window.ts) of such requests has no more steps than that. */
const shortStepsMax = stepsMax / 64;
/** A request that takes longer waits for something else, such as a transaction or a lost majority. Then others go on. */
const turnMsMax = 1_000;
/** How long an expectation is used before the replicas are asked again. A node may have hundreds. */
const freshMs = 10;
/** Applications have far fewer scripts, unless they make a new text for each call. */
const scriptsMax = 4_096;

/** Further arguments count as one. */
const argumentsMax = 16;
/** A smaller argument counts as this large. */
const sizeMin = 16;
/** A longer argument is not read as a number. */
const numberBytesMax = 32;

type Call = Pick<Extract<Operation, { readonly type: "runScript" }>, "hash" | "source" | "keys" | "args">;

interface Expectation {
  steps: number;
  askedAtMs: number;
  /** The largest {@link sizesOf} of the calls that have had a turn. */
  sizes: readonly number[];
  /** The most steps since the sizes were forgotten. */
  stepsOfSizes: number;
}

/** The place of a request that is in progress. */
export interface Turn {
  /** The request has its reply. */
  end(): void;
}

interface Waiting {
  readonly calls: readonly Call[];
  readonly start: (turn: Turn) => void;
}

export class ScriptLine {
  readonly #clock: Pick<Clock, "endOfTurn" | "monotonicMs" | "setTimer">;
  readonly #machines: () => readonly Pick<CounterMachine, "stepsOfScript" | "wouldKeepScript">[];
  /** By the name of the script. */
  readonly #expected = new Map<string, Expectation>();
  /** What is expected of a script that was never sent here. It halves with each new one that turns out to be short. */
  #stepsOfNew = stepsMax;
  #stepsInProgress = 0;
  /** By user, the next one first; then by connection, in the order of arrival. */
  readonly #waiting = new Map<string | undefined, Map<object, Waiting>>();
  #isScheduled = false;

  /** `machines`: the replicas of this node. */
  constructor(
    clock: Pick<Clock, "endOfTurn" | "monotonicMs" | "setTimer">,
    machines: () => readonly Pick<CounterMachine, "stepsOfScript" | "wouldKeepScript">[],
  ) {
    this.#clock = clock;
    this.#machines = machines;
  }

  /** True if the command has scripts that are long, or new. Such a command has to {@link ScriptLine.enter}. */
  concerns(command: Command): boolean {
    return this.#stepsOf(callsOf(command)) >= shortStepsMax;
  }

  /** Calls `start` when the command may go to the log, perhaps at once. A connection has at most one command in the line. */
  enter(connection: object, user: string | undefined, command: Command, start: (turn: Turn) => void): void {
    const wasEmpty = this.#waiting.size === 0;
    const own = this.#waiting.get(user) ?? new Map<object, Waiting>();
    this.#waiting.set(user, own.set(connection, { calls: callsOf(command), start }));
    if (wasEmpty && !this.#isScheduled) this.#startNext();
  }

  /** The connection is closed, so its command never starts. Otherwise no limit on clients would limit the line. False: it had none. */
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
    // The long calls are forgotten, and so must be their arguments.
    const isShorter = expected.stepsOfSizes > 2 * Math.max(expected.steps, shortStepsMax);
    if (isShorter) expected.sizes = [];
    expected.stepsOfSizes = Math.max(expected.steps, isShorter ? 0 : expected.stepsOfSizes);
  }

  /** Undefined: no replica of this node has run the script. */
  #stepsTaken(hash: Uint8Array): number | undefined {
    const taken = this.#machines().flatMap((machine) => machine.stepsOfScript(hash) ?? []);
    return taken.length === 0 ? undefined : Math.max(...taken);
  }

  #startNext(): void {
    // A user that has more goes to the end, where this loop meets it again.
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
      // After what other clients have sent meanwhile.
      this.#isScheduled = true;
      this.#clock.endOfTurn(() => {
        this.#isScheduled = false;
        this.#startNext();
      });
    };
    const cancel = this.#clock.setTimer(turnMsMax, end);
    return { end };
  }

  /** False: the script is known. Further calls of a new one wait until the first has shown how long it is. */
  #add(hash: Uint8Array): boolean {
    if (this.#expected.has(scriptName(hash))) return false;
    if (this.#expected.size >= scriptsMax) this.#expected.clear();
    this.#expected.set(scriptName(hash), expectationOf(stepsMax));
    return true;
  }

  /** The first call of a script is over. If it has run only on other nodes, it counts as short, and only the window limits it. */
  #learn({ hash, source }: Call): void {
    const steps = this.#stepsTaken(hash);
    const wasUnknown = source === null && this.#machines().some((machine) => machine.wouldKeepScript(hash));
    this.#stepsOfNew = Math.max(steps ?? 0, this.#stepsOfNew / 2);
    if (steps === undefined && wasUnknown) this.#expected.delete(scriptName(hash));
    else this.#expected.set(scriptName(hash), expectationOf(steps ?? 0));
  }

  /** A call is over. The steps of the script now show how long calls of this size are. */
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
  for (const [index, word] of args.entries()) {
    const at = 1 + Math.min(index, argumentsMax);
    const number = word.length > numberBytesMax ? 0 : Number(Reflect.apply(String.fromCharCode, undefined, word));
    sizes[at] = Math.max(sizes[at] ?? 0, word.length, Math.abs(number) || 0);
  }
  return sizes;
}

function callsOf(command: Command): readonly Call[] {
  return operationsOf(command).filter((operation) => operation.type === "runScript" || operation.type === "readScript");
}
