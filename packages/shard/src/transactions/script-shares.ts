/**
 * Runs scripts whose keys are in several slots (docs/design/transactions.md#cross-shard-scripts). Such a script becomes one
 * operation for each key. At first these only reserve the keys and return their images. The coordinator runs the script
 * on them, and amends the operations with its changes.
 */
import { type Clock, type Random, sleep } from "@quipu/core";
import {
  eachKey,
  type ImagedKey,
  isRead,
  itemsOf,
  keyText,
  type MachineLimits,
  type Moment,
  noChanges,
  numberOf,
  type Operation,
  outcomeBytes,
  type OutcomeValue,
  type ScriptOperation,
  type ScriptRun,
  ScriptSandbox,
  type Shares,
  spansSlots,
} from "@quipu/state";

/** A run of a script that is valid if the shards still have its images. */
export interface AssumedRun extends ScriptRun {
  readonly source: Uint8Array | null;
  readonly exhausted: number;
  readonly clockMs: number;
  readonly doubtedMs: number;
  /** The reply that a repeated request gets. */
  readonly stored: OutcomeValue;
}

/** The longest reply that is stored under an idempotency key. It shares a command with images and changes. */
const storedBytesMax = 1024 * 1024;
/** After so many steps, about ten milliseconds, other clients get some turns of the event loop. */
const stepsAtOnce = 100_000;
const breakMs = 5;

const ok: OutcomeValue = { type: "ok" };

/** True for a script whose keys may be on several shards. Its operations do not depend on where they are now. */
export function isSharedScript(operation: Operation): operation is ScriptOperation {
  return (operation.type === "runScript" || operation.type === "readScript") && spansSlots(operation);
}

function distinctKeys({ database, keys }: ScriptOperation): readonly Uint8Array[] {
  return [...new Map(keys.map((key) => [keyText(database, key), key])).values()];
}

export function shareScript(call: ScriptOperation, run: AssumedRun | undefined): Shares {
  const { database } = call;
  const operations = distinctKeys(call).map((key, at): Operation => {
    const { image: expected, entries, room } = run?.keys[at] ?? { image: null, ...noChanges };
    const script = at === 0 && run === undefined && call.source === null ? call.hash : null;
    const outcome = (at === 0 ? run?.stored : undefined) ?? ok;
    const publications = (at === 0 ? run?.publications : undefined) ?? [];
    return call.type === "readScript"
      ? { type: "compareImage", database, key, script, expected, outcome }
      : {
          type: "swapImage",
          database,
          key,
          script,
          expected,
          outcome,
          entries,
          room,
          publications,
          timeUs: run?.timeUs ?? 0,
        };
  });
  const isRefused = call.type === "runScript" && run?.hasEffects === false;
  return { operations, reply: { type: "script", reply: run?.reply }, isRefused };
}

/** True if the shards have to commit the run: it has changed a key, published a message, or may have used up a `TIME`. */
export function hasChanges({ hasEffects, keys, publications, timeUs }: ScriptRun): boolean {
  return hasEffects && (timeUs > 0 || publications.length > 0 || keys.some(({ entries }) => entries.length > 0));
}

function bytesIn(outcome: OutcomeValue | undefined): Uint8Array | undefined {
  return outcome?.type === "bytes" ? outcome.value : undefined;
}

/** Goes once through the commands of a transaction, and runs those scripts whose images are not as assumed. */
export class ScriptPass {
  readonly #sandbox: ScriptSandbox;
  readonly #storesReplies: boolean;
  /** The images that the new runs will leave. Without them, each script on the same key would need another round. */
  readonly #predicted = new Map<string, Uint8Array>();

  constructor(sandbox: ScriptSandbox, storesReplies: boolean) {
    this.#sandbox = sandbox;
    this.#storesReplies = storesReplies;
  }

  /** Notes a command that the shards run themselves. */
  skip(operation: Operation): void {
    if (this.#predicted.size === 0 || isRead(operation)) return;
    eachKey(operation, (database, key) => void this.#predicted.delete(keyText(database, key)));
  }

  /**
   * Returns `assumed` if it is still valid, otherwise a new run. `votes` are the outcomes of the script's operations, and
   * none is an error. Undefined if the script cannot run now: see {@link ScriptSandbox.run}.
   */
  run(
    call: ScriptOperation,
    assumed: AssumedRun | undefined,
    votes: readonly (OutcomeValue | undefined)[],
  ): AssumedRun | undefined {
    const { database } = call;
    let [exhausted, clockMs, timeUs] = [assumed?.exhausted ?? 0, assumed?.clockMs ?? 0, assumed?.timeUs ?? 0];
    let doubtedMs = assumed?.doubtedMs ?? 0;
    let isValid = true;
    const keys = distinctKeys(call).map((key, at): ImagedKey => {
      const [clock, found, bits, , lastTime, doubted] = itemsOf(votes[at]);
      const before = assumed?.keys[at]?.image;
      const image = (this.#predicted.get(keyText(database, key)) ?? bytesIn(found) ?? before) as Uint8Array;
      exhausted |= numberOf(bits);
      clockMs = Math.max(clockMs, numberOf(clock));
      timeUs = Math.max(timeUs, numberOf(lastTime));
      doubtedMs = Math.max(doubtedMs, numberOf(doubted));
      isValid &&= image === before;
      return { database, key, image };
    });
    if (assumed !== undefined && isValid) {
      this.#sandbox.charge(assumed);
      return assumed;
    }
    const source = call.source ?? assumed?.source ?? bytesIn(itemsOf(votes[0])[3]) ?? null;
    const run = this.#sandbox.run({ ...call, source }, keys, { exhausted, clockMs, doubtedMs, timeUs });
    if (run === undefined) return undefined;
    for (const { key, after } of run.keys) this.#predicted.set(keyText(database, key), after);
    const isStored = this.#storesReplies && outcomeBytes(run.reply) <= storedBytesMax;
    return {
      source,
      exhausted,
      clockMs,
      doubtedMs,
      stored: isStored ? run.reply : { type: "error", code: "INDOUBT" },
      ...run,
    };
  }
}

/** The sandbox of a coordinator, which its requests use one after another. */
export class SharedScripts {
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #limits: () => MachineLimits | undefined;
  readonly #stepsMax: () => number | undefined;
  #sandbox: ScriptSandbox | undefined;
  #stepsSinceBreak = 0;
  #break: Promise<void> | undefined;

  constructor(
    clock: Clock,
    random: Random,
    limits: () => MachineLimits | undefined,
    stepsMax: () => number | undefined,
  ) {
    this.#stepsMax = stepsMax;
    this.#clock = clock;
    this.#random = random;
    this.#limits = limits;
  }

  /** Calls `work` when it is its turn. */
  async withPass<Result>(
    now: () => Moment,
    storesReplies: boolean,
    work: (pass: ScriptPass) => Result,
  ): Promise<Result> {
    while (this.#stepsSinceBreak > stepsAtOnce) await (this.#break ??= this.#takeBreak());
    const sandbox = this.#sandbox ?? new ScriptSandbox(this.#random.below(2 ** 32), this.#limits());
    // If `work` throws, the sandbox is in an unknown state.
    this.#sandbox = undefined;
    sandbox.begin(now(), this.#random.below(2 ** 32), this.#stepsMax());
    const { spent } = sandbox;
    const result = work(new ScriptPass(sandbox, storesReplies));
    this.#stepsSinceBreak += sandbox.spent - spent;
    this.#sandbox = sandbox;
    return result;
  }

  async #takeBreak(): Promise<void> {
    // After long work, the first timer is due at once.
    await sleep(this.#clock, 1);
    await sleep(this.#clock, breakMs);
    this.#stepsSinceBreak = 0;
    this.#break = undefined;
  }
}
