/**
 * Runs scripts on the images of their keys, outside any shard. It is an empty state with the usual interpreter and
 * commands, so a script computes the same here as on a shard that has all its keys.
 */
import { invariant, lsn, OutOfSteps, stringOfBytes } from "@quipu/core";
import { isWindowDatabase } from "@quipu/tables/common/field-name";
import { type KeyName, keyText } from "@quipu/tables/common/keys";
import { defaultLimits, type MachineLimits } from "@quipu/tables/common/limits";
import { failure, outcomeBytes, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { Publication } from "@quipu/tables/common/publication";
import { higherFloors } from "@quipu/tables/rules/floors";
import { encodeRules } from "@quipu/tables/rules/rule";
import { ScriptClock } from "@quipu/tables/scripts/script-clock";
import { type Moment, State } from "@quipu/tables/state";
import { changesInJournal, redoEntries } from "../access/key-changes.ts";
import { decodeImage, encodeImage, imageOf, imagesBytesMax, type KeyImage } from "../access/key-image.ts";
import { removeOverdueKey } from "../access/overdue.ts";
import { applyOperation } from "../operations/operations.ts";
import { type ImageChanges, noChanges, type ScriptOperation } from "../operations/scripts.ts";
import { keysTooLarge, StateScriptRunner } from "./script-runner.ts";

/** A key with its encoded image. */
export interface ImagedKey extends KeyName {
  readonly image: Uint8Array;
}

export interface ScriptRun {
  readonly reply: OutcomeValue;
  readonly steps: number;
  /** See `ApplyContext.hasEffects`. */
  readonly hasEffects: boolean;
  readonly publications: readonly Publication[];
  /** See `SwapImage.timeUs`. */
  readonly timeUs: number;
  /** The keys as the script found them, each with its changes and the image that these lead to. */
  readonly keys: readonly (ImagedKey & ImageChanges & { readonly after: Uint8Array })[];
}

/** What the shards of the keys have reported besides the images. */
export type Circumstances = Readonly<Record<"exhausted" | "clockMs" | "doubtedMs" | "timeUs", number>>;

type Loaded = ImagedKey & { readonly decoded: KeyImage };

export class ScriptSandbox {
  readonly #state: State;
  /** Names the rules that the state has. */
  #rules = "";

  /** `seed` protects the hash tables against keys that collide. */
  constructor(seed: number, limits: MachineLimits = defaultLimits) {
    // Only the shards know how much room they have.
    const room = Number.MAX_SAFE_INTEGER;
    this.#state = new State({ ...limits, keysMax: room, storedBytesMax: room }, seed, undefined);
    this.#state.counters.grants.file = undefined;
    this.#state.scripts.runner = new StateScriptRunner(this.#state);
  }

  /** The steps of all requests so far. */
  get spent(): number {
    return this.#state.budget.spent;
  }

  /** Begins a request, whose scripts share its steps and the size of its reply. `seed` is that of `math.random`. */
  begin(
    { logTimeMs, featureLevel }: Moment,
    seed: number,
    stepsMax: number = this.#state.limits.requestStepsMax,
  ): void {
    const state = this.#state;
    state.budget.begin(stepsMax);
    state.context.outcomeBytesLeft = state.limits.outcomeBytesMax;
    state.logTimeMs = logTimeMs;
    state.featureLevel = featureLevel;
    state.scriptClock = new ScriptClock();
    state.lsn = lsn(seed);
  }

  /** Charges the request for a script that has run already. */
  charge({ steps, reply }: ScriptRun): void {
    const state = this.#state;
    state.budget.take(steps);
    state.context.outcomeBytesLeft = Math.max(0, state.context.outcomeBytesLeft - outcomeBytes(reply));
  }

  /**
   * Runs a script that has its source. `keys` has each of its keys once.
   * Returns undefined if the images do not belong together: one shard has newer rules, or is not yet at the
   * time at which a held counter expires. After an exception, the sandbox must not be used again.
   */
  run(
    call: ScriptOperation,
    keys: readonly ImagedKey[],
    { exhausted, clockMs, doubtedMs, timeUs }: Circumstances,
  ): ScriptRun | undefined {
    const state = this.#state;
    if (state.budget.isUsedUp) return unchanged(keys, failure("TOO_MANY_STEPS"));
    const loaded = keys.map((each) => ({ decoded: decodeImage(each.image), ...each }));
    const images = loaded.map(({ decoded }) => decoded);
    if (images.reduce((sum, { bytes }) => sum + bytes, 0) > imagesBytesMax) return unchanged(keys, keysTooLarge);
    const isBehind = ({ rules, held, entries }: KeyImage): boolean => {
      const endMs = entries[0]?.content?.expiresAtMs ?? -1;
      return rules.version !== images[0]?.rules.version || (held.length > 0 && endMs >= 0 && endMs <= state.logTimeMs);
    };
    if (images.some(isBehind)) return undefined;
    this.#adoptRules(images);
    state.context.exhausted = exhausted;
    state.clockMs = Math.max(state.logTimeMs, clockMs);
    state.doubt(doubtedMs);
    state.lsn = lsn(state.lsn + 1);
    state.index = 0;
    state.scriptClock.advance(call.keys, timeUs);
    state.journal.begin();
    for (const { entries } of images) redoEntries(state, entries);
    // Under the journal, a missing key keeps its id even if it holds an amount of 0.
    this.#hold(loaded, 1);
    state.noteOverdue();
    const run = this.#runLoaded(call, loaded);
    this.#hold(loaded, -1);
    state.journal.rollBack();
    invariant(state.takenKeys === 0, `a script has left ${state.takenKeys} keys in the sandbox`);
    return run;
  }

  #runLoaded(call: ScriptOperation, keys: readonly Loaded[]): ScriptRun {
    const state = this.#state;
    const { spent } = state.budget;
    state.journal.begin();
    for (const { database, key } of keys) removeOverdueKey(state, database, key);
    state.context.hasEffects = false;
    const reply = applyOperation(state, call);
    const changes = call.type === "runScript" ? changesInJournal(state) : undefined;
    const found = keys.map((each) => {
      const { entries: all, room } = changes?.get(keyText(each.database, each.key)) ?? noChanges;
      // The shard closes a window itself, when it removes the counter.
      const entries = all.filter(({ database }) => !isWindowDatabase(database));
      return { entries, room, after: entries.length === 0 ? each.image : this.#imageAfter(each), ...each };
    });
    const publications = [...state.context.publications];
    state.journal.rollBack();
    return {
      reply,
      publications,
      hasEffects: state.context.hasEffects,
      steps: state.budget.spent - spent,
      timeUs: state.scriptClock.lastUs(call.keys, state.logTimeMs),
      keys: found.map(({ database, key, image, after, entries, room }) => ({
        database,
        key,
        image,
        after,
        room,
        // No limit counts the fields that the script has both created and deleted.
        entries: entries.filter(
          (each) =>
            each.content !== null || each.database === database || state.counters.find(each.database, each.key) >= 0,
        ),
      })),
    };
  }

  #imageAfter(key: Loaded): Uint8Array {
    try {
      return encodeImage({ ...imageOf(this.#state, key), rules: key.decoded.rules, floors: key.decoded.floors });
    } catch (error) {
      // No further script of this request will run.
      if (error instanceof OutOfSteps) return key.image;
      throw error;
    }
  }

  #hold(keys: readonly Loaded[], sign: 1 | -1): void {
    const { counters } = this.#state;
    for (const key of keys.filter(({ decoded }) => decoded.held.length > 0)) {
      for (const amount of key.decoded.held) counters.heldNames.change(key, amount, sign, 0);
      // An ended grant is due only if it has more than is held.
      const id = counters.find(key.database, key.key);
      if (id >= 0) counters.grants.reschedule(id);
    }
  }

  #adoptRules(images: readonly KeyImage[]): void {
    const { rules } = this.#state.counters;
    rules.setFloors(images.map(({ floors }) => floors).reduce(higherFloors, []));
    const all = new Map(
      images.flatMap((image) => image.rules.rules).map((rule) => [keyText(rule.database, rule.prefix), rule]),
    );
    const list = { version: rules.list.version + 1, rules: [...all.values()] };
    const name = all.size === 0 ? "" : stringOfBytes(encodeRules({ ...list, version: 0 }));
    if (name === this.#rules) return;
    this.#rules = name;
    rules.copy(list);
  }
}

function unchanged(keys: readonly ImagedKey[], reply: OutcomeValue): ScriptRun {
  return {
    reply,
    steps: 0,
    hasEffects: false,
    timeUs: 0,
    publications: [],
    keys: keys.map((each) => ({ ...each, ...noChanges, after: each.image })),
  };
}
