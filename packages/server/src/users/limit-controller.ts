/**
 * Notes in the list of users who has reached a limit, and who has room again (decision 0077). All nodes then mark the commands of these
 * users, and the state machine refuses those that would take more.
 */
import { defaultLimits, stateResources } from "@quipu/counters";
import type { Log } from "../log.ts";
import { mayBeExhaustedByPrefix, measureUsers, type PoolLimits, roomLeft, type UsagePort } from "./usage.ts";
import type { ListedUser, Users } from "./users.ts";

export interface LimitControllerOptions extends UsagePort {
  readonly users: Users;
  /** True on the node that does this work. It does no harm if several do. */
  readonly isInCharge: () => boolean;
  readonly log: Pick<Log, "info" | "warn">;
  /** Those of the state machines. Default: the usual ones. */
  readonly limits?: PoolLimits;
}

const lookMs = 500;
/** After a look at all keys, it rests this many times as long as that took. */
const restFactor = 10;
/** It does not rest on if a shard has less than this part of the room that it had then. */
const urgentRoom = 0.75;

export class LimitController {
  readonly #options: LimitControllerOptions;
  readonly #limits: PoolLimits;
  #cancel: () => void;
  #isWorking = false;
  #isFailing = false;
  /** The last look at all keys: the limits and rights then, the room, and the end of the rest in monotonic ms. */
  #last: { readonly terms: string; readonly room: readonly number[]; readonly restUntilMs: number } | undefined;

  constructor(options: LimitControllerOptions) {
    this.#options = options;
    this.#limits = options.limits ?? defaultLimits;
    this.#cancel = options.clock.setTimer(lookMs, () => this.#tick());
  }

  close(): void {
    this.#cancel();
  }

  #tick(): void {
    const { clock, isInCharge, log } = this.#options;
    this.#cancel = clock.setTimer(lookMs, () => this.#tick());
    if (this.#isWorking || !isInCharge()) return;
    this.#isWorking = true;
    this.#look()
      .then(
        () => void (this.#isFailing = false),
        (error: unknown) => {
          if (!this.#isFailing) log.warn({ error: String(error) }, "cannot check the limits of users; trying again");
          this.#isFailing = true;
        },
      )
      .finally(() => (this.#isWorking = false));
  }

  async #look(): Promise<void> {
    const options = this.#options;
    const { users, clock, log } = options;
    const list = users.list();
    const looksAtKeys = mayBeExhaustedByPrefix(options, list, this.#limits);
    if (looksAtKeys ? this.#isResting(list) : !list.some(hasLimitInState)) return;
    const [beganMs, room] = [clock.monotonicMs(), roomLeft(options, this.#limits)];
    const measured = await measureUsers(options, list, this.#limits, looksAtKeys);
    const endMs = clock.monotonicMs();
    const changed = measured.filter(({ exhausted }, index) => exhausted.join() !== list[index]?.exhausted.join());
    if (changed.length > 0) await users.setExhausted(changed);
    this.#last = { terms: termsOf(list), room, restUntilMs: endMs + restFactor * (endMs - beganMs) };
    for (const { name: user, exhausted, usage } of changed) {
      if (exhausted.length === 0) log.info({ user }, "a user is within its limits again");
      else log.warn({ user, exhausted, usage }, "a user has reached a limit and gets no more; see quipu user usage");
    }
  }

  #isResting(list: readonly ListedUser[]): boolean {
    const last = this.#last;
    if (last === undefined || this.#options.clock.monotonicMs() >= last.restUntilMs) return false;
    const isUrgent = roomLeft(this.#options, this.#limits).some((left, at) => left < urgentRoom * (last.room[at] ?? 0));
    return !isUrgent && last.terms === termsOf(list);
  }
}

function hasLimitInState({ limits, exhausted }: ListedUser): boolean {
  return exhausted.length > 0 || stateResources.some((resource) => limits[resource] !== undefined);
}

function termsOf(list: readonly ListedUser[]): string {
  return JSON.stringify(list.map(({ name, write, isAdmin, limits }) => [name, write, isAdmin, limits]));
}
