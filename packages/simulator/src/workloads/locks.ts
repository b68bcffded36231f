/**
 * Clients that take turns with locks. Each waits for a lock, writes its token into two registers that may be on
 * different shards, and releases the lock. Some are paused while they have the lock and write afterwards; some never
 * release it.
 *
 * Every write returns the previous token. So a register shows if a client writes under a lock that others have acquired
 * since, if two have it at once, or if a lower token gets it after a higher one. Before it writes, a holder reads both
 * registers with plain reads. An accepted write must replace the value that was read, or an update of the previous
 * holder is lost.
 */
import type { Condition, OutcomeValue } from "@quipu/state";
import { QuipuError, type Random } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { bytesOf } from "../text.ts";
import { check } from "../failure.ts";
import type { Effects } from "../effects.ts";
import type { Asker } from "./asker.ts";
import {
  type MixedWorkload,
  named,
  numberOf,
  type ReadState,
  replace,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const lockCount = 2;
/** A write stores its token times this, plus a number of its own, so that every write changes the registers. */
const tokenFactor = 1_000_000;
/** The shortest lease: long enough that a client seldom loses its lock by accident. */
const leaseMsMin = 200;

interface Held {
  readonly lock: number;
  readonly token: number;
}

export class LockWorkload implements MixedWorkload {
  readonly #effects: Effects;
  readonly #asker: Asker;
  readonly #random: Random;
  readonly #isOver: () => boolean;
  /** The tokens that each lock has issued to any client. */
  readonly #given: readonly Set<number>[] = Array.from({ length: lockCount }, () => new Set());
  /** A random part of all keys, so that they lie on other shards in each run. */
  readonly #salt: number;
  #lock: number;
  #requests = 0;

  constructor({ asker, random, effects, isOver }: WorkloadOptions) {
    this.#effects = effects;
    this.#salt = random.below(1_000);
    this.#lock = random.below(lockCount);
    this.#asker = asker;
    this.#random = random;
    this.#isOver = isOver;
  }

  async step(): Promise<void> {
    const leaseMs = leaseMsMin * (1 + this.#random.below(4));
    // A run has time for only a few turns, so most ask for the lock of the previous one.
    if (this.#random.chance(1, 4)) this.#lock = (this.#lock + 1) % lockCount;
    const held = await this.#take(this.#lock, leaseMs);
    if (held === undefined) return;
    // Some are paused for longer than they have the lock.
    if (this.#random.chance(1, 5)) await this.#asker.pause(4_000 * leaseMs);
    for (let writes = 1 + this.#random.below(3); writes > 0; writes--) {
      if (!(await this.#write(held))) return;
    }
    if (this.#random.chance(1, 2)) return await this.#leaveDuringWrite(held);
    if (this.#random.chance(1, 2)) await this.#loseKnowingly(held);
    if (this.#random.chance(3, 4))
      await this.#asker.ask({ type: "unlock", ...this.#nameOf(held.lock), token: held.token });
  }

  async #take(lock: number, leaseMs: number): Promise<Held | undefined> {
    const waitMs = this.#random.chance(1, 4) ? 0 : 5_000;
    const delayMs = this.#random.chance(1, 2) ? 0 : leaseMs;
    const terms = { leaseMs, waitMs, delayMs, permits: 1, owner: null } as const;
    const name = `lock${this.#requests++}`;
    const outcome = await this.#asker.askUntilKnown(name, { type: "lock", ...this.#nameOf(lock), ...terms });
    if (outcome.type === "nil") return undefined;
    const token = numberOf(outcome.type === "array" ? outcome.items[0] : outcome);
    const given = this.#given[lock] as Set<number>;
    check(!given.has(token), "lock", () => `${name} has token ${token}, which another request for lock ${lock} has`);
    given.add(token);
    const isHeld = outcome.type !== "array" || (await this.#wait({ lock, token }));
    return isHeld ? { lock, token } : undefined;
  }

  /**
   * Waits for a lock, and resolves to true if it is acquired. Any node can be asked about the place in the wait queue.
   */
  async #wait({ lock, token }: Held): Promise<boolean> {
    for (;;) {
      const answer = await this.#asker.ask({ type: "awaitLock", ...this.#nameOf(lock), token });
      if (!(answer instanceof QuipuError)) {
        if (answer.type === "nil") return false;
        if (answer.type === "integer" && answer.value === 1) return true;
      }
      // At the end of the run, stop waiting for an owner that may never release the lock.
      if (this.#isOver()) {
        await this.#asker.ask({ type: "unlock", ...this.#nameOf(lock), token });
        return false;
      }
      // Without a pause, a client of a cluster without a majority would ask all the time.
      await this.#asker.pause(20_000);
    }
  }

  /** Writes both registers under the lock's fencing token. Returns false if the lock is lost. */
  async #write({ lock, token }: Held): Promise<boolean> {
    const fence: Condition = { type: "locked", ...this.#nameOf(lock), value: token };
    const registers = this.#registersOf(lock);
    const number = this.#requests++;
    const reads = await Promise.all(registers.map((key) => this.#asker.read({ type: "get", ...named(key) })));
    const writes = transaction(
      "all",
      registers.map((register) => replace(register, token * tokenFactor + number)),
    );
    const outcome = await this.#asker.askUntilKnown(`write${number}`, { ...writes, conditions: [fence] });
    if (isFenced(outcome)) {
      this.#effects.count("fenced write refused");
      return false;
    }
    const before = outcome.type === "array" ? outcome.items.map(numberOf) : [];
    check(before.length === 2, "reply-differs", () => `a fenced write answered ${JSON.stringify(outcome)}`);
    check(
      before.every((last) => last < (token + 1) * tokenFactor),
      "lock",
      () => `token ${token} of lock ${lock} wrote after token ${Math.floor(Math.max(...before) / tokenFactor)}`,
    );
    check(before[0] === before[1], "transaction-torn", () => `lock ${lock}: the registers had ${before.join(" and ")}`);
    this.#effects.count("fenced write");
    const [replaced = 0] = before;
    for (const read of reads) {
      if (read instanceof QuipuError) continue;
      const seen = numberOf(read);
      check(seen === replaced, "lock", () => `token ${token} of lock ${lock} read ${seen}, and replaced ${replaced}`);
      if (replaced > 0 && replaced < token * tokenFactor) this.#effects.count("read by the next holder");
    }
    return true;
  }

  /** Releases the lock, perhaps through another node, before the outcome of the last write is known. */
  async #leaveDuringWrite(held: Held): Promise<void> {
    const leave = async (): Promise<void> => {
      await this.#asker.pause(this.#random.chance(1, 2) ? 10_000 : 100_000);
      await this.#asker.ask({ type: "unlock", ...this.#nameOf(held.lock), token: held.token });
    };
    await Promise.all([this.#write(held), leave()]);
  }

  /** Checks that no write succeeds once the lease is known to be over, even if no other client has the lock yet. */
  async #loseKnowingly(held: Held): Promise<void> {
    await this.#asker.pause(3_000 * leaseMsMin);
    const renewed = await this.#asker.ask({
      type: "renewLock",
      ...this.#nameOf(held.lock),
      token: held.token,
      leaseMs: 1,
    });
    if (renewed instanceof QuipuError || !isFenced(renewed)) return;
    const isAccepted = await this.#write(held);
    check(!isAccepted, "lock", () => `token ${held.token} wrote after it had lost lock ${held.lock}`);
  }

  checkState(read: ReadState): void {
    for (let lock = 0; lock < lockCount; lock++) {
      const [first, second] = this.#registersOf(lock).map((key) => numberOf(read({ type: "get", ...named(key) })));
      check(first === second, "transaction-torn", () => `lock ${lock}: the registers have ${first} and ${second}`);
    }
  }

  /** Returns the two registers of a lock, which are always written together. */
  #registersOf(lock: number): readonly [string, string] {
    return [`first${lock} ${this.#salt}`, `second${lock} ${this.#salt}`];
  }

  /**
   * Returns the key of a lock. Lock 0 is in the slot that decides its transactions, where no intent remains after the
   * decision.
   */
  #nameOf(lock: number): ReturnType<typeof named> {
    const [first, second] = this.#registersOf(lock);
    const primary = keySlot(bytesOf(first)) < keySlot(bytesOf(second)) ? first : second;
    return named(lock === 0 ? `lock {${primary}}` : `lock${lock} ${this.#salt}`);
  }
}

function isFenced(outcome: OutcomeValue): boolean {
  return outcome.type === "error" && outcome.code === "FENCED";
}
