/**
 * Draws commands and scripts on a set or sorted set, each with what it must do and answer according to a plain `Map`.
 * Members, and the whole set, also move to and from a second key in another slot. Long members and bursts of short
 * ones make the sets grow into pages.
 */
import { type Random, SeededRandom } from "@quipu/core";
import { defaultLimits, type Operation, type OutcomeValue } from "@quipu/state";
import { type OperationCommand, operationCommands } from "@quipu/state/redis";
import { bytesOf, outcomeText } from "../text.ts";
import { type Action, type CollectionModel, scriptError, scriptReply, wrongType } from "./collection-model.ts";
import { scriptCall, type WorkloadOptions } from "./workload.ts";

/** The content of a key. A set without members does not exist. */
interface Content {
  /** The scores, by member. In a set they are 0. */
  readonly members: Map<string, number>;
  /** True if the key holds a number instead of a set. */
  isNumber: boolean;
  expiry: "none" | "soon" | "late";
}

type Words = readonly [name: string, ...rest: readonly (string | number)[]];

const scoresCount = 100;
/** Enough that a range of them leaves stale items in the index. */
const burstMembers = 120;
/** No clock of a run gets there. */
const lateMs = 4_000_000_000_000;
const soonMsMax = 100;

const absent = (): Content => ({ members: new Map(), isNumber: false, expiry: "none" });
const exists = ({ members, isNumber }: Content): boolean => isNumber || members.size > 0;
const withoutPadding = (text: string): string => text.replaceAll(/_{2,}/g, "");
const burstMember = (number: number): string => `s${number}${"_".repeat(32)}`;

function isPaged({ members }: Content): boolean {
  return [...members.keys()].join("").length > 2 * defaultLimits.setPageBytes;
}

function inOrder({ members }: Content): readonly (readonly [member: string, score: number])[] {
  return [...members].sort((left, right) => left[1] - right[1] || (left[0] < right[0] ? -1 : 1));
}

function drawMember(random: Random): string {
  return random.chance(1, 2) ? `l${random.below(12)}${"_".repeat(700)}` : burstMember(random.below(burstMembers));
}

/** Returns the number of members that it has removed. */
function removeUpTo({ members }: Content, highest: number): number {
  return [...members].filter(([member, score]) => score <= highest && members.delete(member)).length;
}

function operationOf(words: Words): Operation {
  const { action } = operationCommands.find(({ name }) => name === words[0].toLowerCase()) as OperationCommand;
  const args = words.map((word) => bytesOf(`${word}`));
  return action.plan(args, { database: 0, random: new SeededRandom(0) }).operation;
}

function command(words: Words, apply: Action["apply"]): Action {
  return { text: withoutPadding(words.join(" ")), operation: operationOf(words), apply, kind: "command" };
}

export class SetModel implements CollectionModel {
  readonly key: string;
  readonly readAll: CollectionModel["readAll"];
  readonly #second: string;
  readonly #isSorted: boolean;
  readonly #options: WorkloadOptions;
  readonly #contents = new Map<string, Content>();
  /** The numbers of splits and merges when the set was used last. */
  #seen = { splits: 0, merges: 0 };

  constructor(options: WorkloadOptions, key: string, second: string, isSorted: boolean) {
    this.#options = options;
    this.key = key;
    this.#second = second;
    this.#isSorted = isSorted;
    this.readAll = this.#read(key).operation as CollectionModel["readAll"];
  }

  contents(): readonly string[] {
    const content = this.#at(this.key);
    return [...(content.expiry === "soon" ? ["[]"] : []), this.#listed(content)];
  }

  textOf(reply: OutcomeValue): string {
    if (this.#isSorted || reply.type !== "array") return withoutPadding(outcomeText(reply));
    return withoutPadding(`[${reply.items.map(outcomeText).sort().join()}]`);
  }

  /** Many runs commit only a few transactions, so the first leaves a set in pages under each key. One of them may expire. */
  drawFirst(random: Random): readonly Action[] {
    const burst = (): Action => this.#drawScript(random, this.key, this.#second, "burst", false);
    const expiry = random.chance(1, 2) ? [this.#expire("PEXPIRE", this.key, 1)] : [];
    return [burst(), this.#rename(this.key, this.#second), burst(), ...expiry];
  }

  /** A short expiry is only set last, and the next transaction first finds out whether it has come. */
  draw(random: Random, count: number): readonly Action[] {
    const actions = Array.from({ length: count }, () => {
      const [key, other] = random.chance(2, 3) ? [this.key, this.#second] : [this.#second, this.key];
      const choice = random.below(10);
      if (choice < 3) return this.#drawOnKey(random, key, other);
      if (choice < 6) return this.#drawOnMembers(random, key);
      return this.#drawScript(
        random,
        key,
        other,
        choice < 7 ? "burst" : choice < 9 ? "limit" : "move",
        random.chance(1, 5),
      );
    });
    if (random.chance(1, 5)) actions.push(this.#expire("PEXPIRE", this.key, 1 + random.below(soonMsMax)));
    return [command(["PEXPIREAT", this.key, lateMs, "GT"], (reply) => this.#begin(reply)), ...actions];
  }

  #begin(reply: string): string {
    const { effects } = this.#options;
    const content = this.#at(this.key);
    const isExtended = content.expiry === "soon" && reply === "i:1";
    if (isExtended) content.expiry = "late";
    else if (content.expiry === "soon") {
      this.#contents.delete(this.key);
      effects.count("set expired");
    }
    const seen = { splits: effects.get("shard split"), merges: effects.get("shards merged") };
    if ([...this.#contents.values()].some(isPaged)) {
      if (seen.splits > this.#seen.splits) effects.count("paged set met a split");
      if (seen.merges > this.#seen.merges) effects.count("paged set met a merge");
    }
    this.#seen = seen;
    return `i:${Number(isExtended)}`;
  }

  #at(key: string): Content {
    let content = this.#contents.get(key);
    if (content === undefined || !exists(content)) this.#contents.set(key, (content = absent()));
    return content;
  }

  #listed(content: Content): string {
    const items = inOrder(content).map(([member, score]) => `b:${member}${this.#isSorted ? `,i:${score}` : ""}`);
    return content.isNumber ? wrongType : withoutPadding(`[${items.join()}]`);
  }

  #read(key: string): Action {
    const words: Words = this.#isSorted ? ["ZRANGE", key, 0, -1, "WITHSCORES"] : ["SMEMBERS", key];
    return command(words, () => this.#listed(this.#at(key)));
  }

  #expire(name: "PEXPIRE" | "PEXPIREAT", key: string, ms: number): Action {
    return command([name, key, ms], () => {
      this.#at(key).expiry = ms === lateMs ? "late" : "soon";
      return `i:${Number(exists(this.#at(key)))}`;
    });
  }

  #drawOnKey(random: Random, key: string, other: string): Action {
    const choice = random.below(16);
    if (choice < 3) return this.#read(key);
    if (choice < 5) return this.#expire("PEXPIREAT", key, lateMs);
    if (choice < 7) {
      return command(["PEXPIRETIME", key], () => {
        return `i:${this.#at(key).expiry === "late" ? lateMs : exists(this.#at(key)) ? -1 : -2}`;
      });
    }
    if (choice < 9)
      return command(["DEL", key], () => `i:${Number(exists(this.#at(key)) && this.#contents.delete(key))}`);
    if (choice < 10) {
      return command(["SET", key, 1], () => {
        this.#contents.set(key, { ...absent(), isNumber: true });
        return "ok";
      });
    }
    return this.#rename(key, other);
  }

  #rename(key: string, other: string): Action {
    const { asker, effects } = this.#options;
    const isOverShards = asker.shardOf(bytesOf(key)) !== asker.shardOf(bytesOf(other));
    return command(["RENAME", key, other], () => {
      const content = this.#at(key);
      if (!exists(content)) return "e:NOT_FOUND";
      this.#contents.set(other, content).delete(key);
      if (isOverShards && isPaged(content)) effects.count("paged set renamed over shards");
      return "ok";
    });
  }

  #drawOnMembers(random: Random, key: string): Action {
    const [member, score] = [drawMember(random), this.#isSorted ? random.below(scoresCount) : 0];
    const on = (words: Words, apply: (content: Content) => number | boolean | undefined): Action =>
      command(words, () => {
        if (this.#at(key).isNumber) return wrongType;
        const reply = apply(this.#at(key));
        return reply === undefined ? "nil" : `i:${Number(reply)}`;
      });
    const choice = random.below(this.#isSorted ? 6 : 4);
    if (choice < 2) {
      const words: Words = this.#isSorted ? ["ZADD", key, score, member] : ["SADD", key, member];
      return on(words, ({ members }) => members.size < members.set(member, score).size);
    }
    if (choice < 3) return on([this.#isSorted ? "ZREM" : "SREM", key, member], ({ members }) => members.delete(member));
    if (!this.#isSorted) return on(["SISMEMBER", key, member], ({ members }) => members.has(member));
    if (choice < 4) return on(["ZREMRANGEBYSCORE", key, "-inf", score], (content) => removeUpTo(content, score));
    if (choice < 5) {
      return on(["ZINCRBY", key, 1, member], ({ members }) => {
        return members.set(member, 1 + (members.get(member) ?? 0)).get(member);
      });
    }
    return on(["ZRANK", key, member], (content) => {
      return content.members.has(member) ? inOrder(content).findIndex(([each]) => each === member) : undefined;
    });
  }

  /** Draws a burst, a sliding window (on a set, a semaphore), or the move of a member. It may fail at its end. */
  #drawScript(random: Random, key: string, other: string, job: "burst" | "limit" | "move", fails: boolean): Action {
    const [letter, scores] = this.#isSorted ? ["Z", scoresCount] : ["S", 1];
    const [member, score] = [drawMember(random), random.below(scores)];
    const size = `redis.call('${letter}CARD',KEYS[1])`;
    const add = (withScore: string, added: string): string =>
      `redis.call('${letter}ADD',KEYS[1],${this.#isSorted ? `${withScore},` : ""}${added})`;
    const script = (body: string, keys: readonly string[], change: () => void): Action => {
      const text = `${body} ${fails ? "error('half way')" : `return ${size}`}`;
      return {
        text: withoutPadding(`EVAL "${text}" ${keys.join()} ${score} ${member}`),
        operation: scriptCall(text, keys, [`${score}`, member]),
        kind: fails ? "failing script" : "script",
        apply: () => {
          if (fails || keys.some((each) => this.#at(each).isNumber)) return scriptError;
          change();
          return scriptReply(this.#at(key).members.size);
        },
      };
    };
    if (job === "burst") {
      const each = add(`(n+ARGV[1])%${scores}`, "'s'..n..string.rep('_',32)");
      return script(`for n=0,${burstMembers - 1} do ${each} end`, [key], () => {
        for (let at = 0; at < burstMembers; at++) this.#at(key).members.set(burstMember(at), (at + score) % scores);
      });
    }
    if (job === "limit") {
      const slide = this.#isSorted ? "redis.call('ZREMRANGEBYSCORE',KEYS[1],'-inf',ARGV[1]-10)" : "";
      return script(`${slide} if ${size}<${burstMembers} then ${add("ARGV[1]", "ARGV[2]")} end`, [key], () => {
        removeUpTo(this.#at(key), score - 10);
        if (this.#at(key).members.size < burstMembers) this.#at(key).members.set(member, score);
      });
    }
    return script(`redis.call('${letter}REM',KEYS[2],ARGV[2]) ${add("ARGV[1]", "ARGV[2]")}`, [key, other], () => {
      this.#at(other).members.delete(member);
      this.#at(key).members.set(member, score);
    });
  }
}
