/**
 * Records in the list of users which of them have reached a limit, and which have room again
 * (docs/design/security.md#user-isolation). All nodes then mark the commands of users at a limit, and the state machine
 * refuses those that would take more.
 */
import type { Log } from "@quipu/platform/process/log";
import { Controller, type ControllerMonitor, type RulesPort, longRestMs } from "@quipu/shard";
import { defaultLimits, type StateResource } from "@quipu/state";
import { mayBeExhausted, measureUsers, type PoolLimits, roomLeft } from "./usage.ts";
import type { ListedUser, Users } from "./users.ts";

export interface LimitControllerOptions extends RulesPort {
  readonly users: Users;
  /** True on the node that does this work. It is harmless if several do. */
  readonly isInCharge: () => boolean;
  readonly log: Pick<Log, "info" | "warn">;
  /** The limits of the state machines. The default is `defaultLimits`. */
  readonly limits?: PoolLimits;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

const checkIntervalMs = 500;
/** The pause after a scan of all entries, as a multiple of the scan's duration. */
const restFactor = 10;
/** The pause ends early if the fullest shard has less than this share of the room that it had at the last scan. */
const urgentRoom = 0.75;

/**
 * The groups of resources that are checked independently: a user can take all locks or sessions faster than millions of
 * keys are scanned.
 */
const groups: readonly (readonly StateResource[])[] = [
  ["keys", "bytes"],
  ["holds"],
  ["locks"],
  ["sessions", "idempotencyKeys", "replyBytes", "scripts"],
];

export class LimitController {
  readonly #loops: readonly Controller[];

  constructor(options: LimitControllerOptions) {
    const { clock, monitor, isInCharge, users } = options;
    const wokenBy = (): "traffic" | undefined => (isInCharge() && users.list().length > 0 ? "traffic" : undefined);
    this.#loops = groups.map((resources) => {
      const check = new LimitCheck(options, resources);
      // A count reads what users have stored. If it throws, that must not end the node.
      const reconcile = (): Promise<void> | undefined =>
        isInCharge() ? check.run(users.list()).catch((error: unknown) => loop.failed(error)) : undefined;
      const loop: Controller = new Controller(
        { clock, monitor },
        { name: "user limits", restMs: longRestMs, wokenBy, intervalMs: checkIntervalMs, reconcile },
      );
      return loop;
    });
  }

  close(): void {
    for (const loop of this.#loops) void loop.close();
  }
}

/** Checks one group of resources. */
class LimitCheck {
  readonly #options: LimitControllerOptions;
  readonly #limits: PoolLimits;
  readonly #resources: readonly StateResource[];
  /**
   * The last scan of all entries: the users' limits and rights at that time, the room that was left, and the end of the
   * pause in monotonic ms.
   */
  #last: { readonly terms: string; readonly room: readonly number[]; readonly restUntilMs: number } | undefined;

  constructor(options: LimitControllerOptions, resources: readonly StateResource[]) {
    this.#options = options;
    this.#limits = options.limits ?? defaultLimits;
    this.#resources = resources;
  }

  async run(list: readonly ListedUser[]): Promise<void> {
    const options = this.#options;
    const resources = this.#resources;
    const { users, clock, log } = options;
    const isNeeded = resources.some((resource) => mayBeExhausted(options, list, this.#limits, resource));
    if (isNeeded && this.#isResting(list)) return;
    const beganMs = clock.monotonicMs();
    const room = roomLeft(options, this.#limits, resources);
    const measured = isNeeded
      ? await measureUsers(options, list, this.#limits, resources)
      : list.map(({ name }) => ({ name, exhausted: [], usage: {} }));
    const endMs = clock.monotonicMs();
    const noted = (index: number): string => resources.filter((each) => list[index]?.exhausted.includes(each)).join();
    const changed = measured.filter(({ exhausted }, index) => exhausted.join() !== noted(index));
    if (changed.length > 0) await users.setExhausted(resources, changed);
    // Pause only after a scan. Resources that have an owner cost nothing to measure.
    const restUntilMs = endMs + restFactor * (endMs - beganMs);
    this.#last = isNeeded && room.length > 0 ? { terms: termsOf(list), room, restUntilMs } : undefined;
    for (const { name: user, exhausted, usage } of changed) {
      if (exhausted.length === 0) log.info({ user, resources }, "a user is within its limits again");
      else log.warn({ user, exhausted, usage }, "a user has reached a limit; see quipu user usage");
    }
  }

  #isResting(list: readonly ListedUser[]): boolean {
    const last = this.#last;
    if (last === undefined || this.#options.clock.monotonicMs() >= last.restUntilMs) return false;
    const room = roomLeft(this.#options, this.#limits, this.#resources);
    const isUrgent = room.some((left, at) => left < urgentRoom * (last.room[at] ?? 0));
    return !isUrgent && last.terms === termsOf(list);
  }
}

function termsOf(list: readonly ListedUser[]): string {
  return JSON.stringify(list.map(({ name, write, rules, isAdmin, limits }) => [name, write, rules, isAdmin, limits]));
}
