/** Runs a scenario on a node with one shard, on a node with several, and on Redis, and checks every step. */
import { QuipuError } from "@quipu/core";
import { CounterMachine, type CounterFailpoint } from "@quipu/state";
import { heldUnderNames, type StoredEntry, type StoredKey } from "@quipu/state/testing";
import { type Answered, type Difference, differences, differingKey, innermost, isFailedScript } from "./comparison.ts";
import type { Coverage } from "./coverage.ts";
import { Failure } from "./failure.ts";
import {
  type Context,
  isTooLongToRepeat,
  type KnownDifference,
  knownDifferences,
  redisToleranceMs,
} from "./known-differences.ts";
import { MemoryNode, type MemoryNodeOptions } from "./memory-node.ts";
import type { RedisPeer } from "./redis-peer.ts";
import { areEqual, isError, type Reply, shown } from "./reply.ts";
import {
  abridged,
  headOf,
  isAboutNode,
  isFlagged,
  linesOf,
  plain,
  printed,
  type Request,
  type Scenario,
  type SendStep,
  type Step,
  treeOf,
  withTokens,
  type Words,
} from "./request.ts";
import { hasLittleRoom, shopRights, startMs } from "./values.ts";

export interface RunOptions {
  /** Undefined: the replies are not compared with those of Redis. */
  readonly redis?: RedisPeer | undefined;
  readonly coverage?: Coverage;
  /** By default all of them. */
  readonly known?: readonly KnownDifference[];
  /** False: the scenario does not end with a replay and a loaded checkpoint. */
  readonly hasEnding?: boolean;
  /** A deliberate bug, to test the checks. */
  readonly failpoint?: CounterFailpoint;
  /** Gets the logs of the node with several shards. */
  readonly onRecord?: MemoryNodeOptions["onRecord"];
}

export interface FailedRun {
  readonly failure: Failure;
  /** Number of steps that had begun. */
  readonly steps: number;
  /** The commands that the node with several shards received, as lines for redis-cli. */
  readonly transcript: readonly string[];
}

/** Tables that a refused request may change: writers, stored replies, sessions, scripts, transactions. */
const bookkeeping = "wisepdq";
/** Replies are stored for at least this long; refusals for the shorter time. */
const retentionMs = { reply: 600_000, refusal: 60_000 };
/** A request that asks to wait gets this long. After that, the scenario ends without a failure. */
const waitMsMax = 65_000;
/** A read waits so long for the position of `Q.READMODE session`, and then has to be answered. */
const positionWaitMs = 5_000;

/**
 * A coordinator stores replies within this time, and their retention begins then. So the clock does not jump before
 * that.
 */
const tidyingMs = 300;
/** If a restart has ended the coordinator, the shards store the replies within this time. */
const recoveryMs = 10_000;

const asksToWait = (request: Request): boolean =>
  linesOf(request).some((words) => words.some((word) => /^(WAIT|Q\.AWAIT)$/.test(word)));

const storedKeysOf = (node: MemoryNode): readonly StoredKey[] =>
  node.entries.flat().flatMap(({ content }) => content ?? []);

/** The entries that are in only one of the two states, or have another value, but for those of some tables. */
function changedEntries(
  before: MemoryNode["entries"],
  after: MemoryNode["entries"],
  ignoredTables: string,
): readonly StoredEntry[] {
  const missing = (from: readonly StoredEntry[], within: readonly StoredEntry[] = []): readonly StoredEntry[] => {
    if (from === within) return [];
    const values = new Map(within.map(({ storeKey, storeValue }) => [storeKey, storeValue]));
    return from.filter(
      (entry) => !ignoredTables.includes(entry.table) && values.get(entry.storeKey) !== entry.storeValue,
    );
  };
  return before.flatMap((entries, shard) => [
    ...missing(entries, after[shard]),
    ...missing(after[shard] ?? [], entries),
  ]);
}

function describeEntry({ content, storeKey, storeValue }: StoredEntry): string {
  return abridged(JSON.stringify(content ?? { storeKey, storeValue })).slice(0, 300);
}

function hasChangedNothing(answered: Answered): boolean {
  const { request, reply, around } = answered;
  if (request.type === "script") return isFailedScript(answered) || request.name.endsWith("_RO");
  if (request.type === "multi" && reply.type === "_") return true;
  const isRead = request.type === "plain" && isFlagged(request.words, "readonly");
  return isError(reply) || isRead || around.some((outer) => headOf(outer).endsWith("_ro"));
}

/** The scenario cannot go on, though nothing is wrong. */
class EndOfScenario extends Error {}

/** One of the two nodes, with the checks that need no other server. */
class CheckedNode {
  readonly node: MemoryNode;
  /** The messages that the last step has published, sorted. */
  messages: readonly string[] = [];
  readonly #name: string;
  readonly #hasLittleRoom: boolean;
  readonly #coverage: Coverage | undefined;
  /** The first reply to each request with an idempotency key. */
  readonly #firstReplies = new Map<string, { reply: Reply; untilMs: number }>();
  readonly #databases = new Map<string, string>();
  readonly #protocols = new Map<string, string>();
  /** Clients that have asked for reads at a position, which the log may not have reached. */
  readonly #positioned = new Set<string>();
  /** The keys that each client watches. They are a part of its next MULTI. */
  readonly #watched = new Map<string, Words>();

  constructor(name: string, options: MemoryNodeOptions, coverage?: Coverage) {
    this.#name = name;
    this.node = new MemoryNode(options);
    this.#hasLittleRoom = hasLittleRoom(options.limits);
    this.#coverage = coverage;
  }

  /** Returns one reply for each line. */
  async send({ client, requests, pauseMs = 0 }: SendStep): Promise<readonly Reply[]> {
    const { node } = this;
    if (!node.isConnected(client))
      for (const each of [this.#databases, this.#protocols, this.#watched, this.#positioned]) each.delete(client);
    const [before, beforeMs] = [node.entries, node.nowMs];
    if (pauseMs > 0) {
      node.pause(pauseMs);
      // Otherwise a read would not see the new time.
      await this.#writeEverywhere();
      if (node.machines.some((machine) => machine.hasMoreToEnd)) this.#coverage?.count("requests that meet a backlog");
    }
    const linesByRequest = requests.map((request) => linesOf(request).map((words) => withTokens(words, node.tokens)));
    const lines = linesByRequest.flat();
    const mayWait = requests.some(asksToWait);
    if (lines.some(([name, , position]) => name === "Q.READMODE" && position !== undefined))
      this.#positioned.add(client);
    const readsMs = this.#positioned.has(client) ? lines.length * positionWaitMs : 0;
    const replies = await node.send(client, lines, (mayWait ? waitMsMax : 0) + readsMs);
    if (replies === undefined) {
      if (mayWait) throw new EndOfScenario();
      throw new Failure("answered", `no reply on ${this.#name}`);
    }
    // Each shard has positions of its own, so the nodes cannot be compared after that.
    if (readsMs > 0 && replies.some((reply) => /OVERLOADED position \d+ was not reached/.test(shown(reply))))
      throw new EndOfScenario();
    this.messages = node.takeMessages().toSorted();
    const internal = replies.map(shown).find((text) => text.includes("an internal error"));
    if (internal !== undefined) throw new Failure("throws", `${this.#name}: ${internal.slice(0, 200)}`);
    if (client.endsWith("visitor")) {
      const answered = requests.map((request, at) => ({ request, reply: replies[at], around: [] }));
      for (const { request, reply } of answered)
        if (reply !== undefined) this.#coverage?.countReply(request, reply, client, node);
      return replies;
    }
    let end = 0;
    let mustBeUnchanged = true;
    let hasUndone = false;
    for (const [at, request] of requests.entries()) {
      const own = linesByRequest[at] ?? [];
      const reply = replies[(end += own.length) - 1] as Reply;
      const isRepeated = this.#checkRepetition(client, request, own, reply);
      const parts = innermost(request, reply);
      // A known difference: only some shards refuse a batch that has the number of another one. The reply must admit
      // that.
      const isHalfRefused =
        node.machines.length > 1 && headOf(request) === "q.batch" && /^INDOUBT.*IDEMPOTENCY_MISMATCH/.test(reply.text);
      mustBeUnchanged &&= isRepeated || (!isHalfRefused && parts.every(hasChangedNothing));
      hasUndone ||= parts.some((part) => part.request.type !== "plain" && isError(part.reply));
      if (!(isRepeated && isError(reply))) for (const part of parts) this.#note(client, part);
      this.#coverage?.countReply(request, reply, client, node);
    }
    // While time passes, keys expire.
    if (node.nowMs === beforeMs) this.#checkChanges(before, client, mustBeUnchanged);
    // If the whole step has changed nothing, its state is as good as the one before.
    if (hasUndone && !mustBeUnchanged) this.#checkSnapshots();
    return replies;
  }

  #note(client: string, { request, reply, around }: Answered): void {
    // Q.HISTORY has no archive here. A batch that differs from an earlier one is a known difference.
    if (
      isError(reply) &&
      /^(INDOUBT|SERVERERROR|OVERLOADED)/.test(reply.text) &&
      !((client === "full-shop" || this.#hasLittleRoom) && reply.text.startsWith("OVERLOADED")) &&
      !["q.history", "q.batch"].includes(headOf(request))
    ) {
      throw new Failure("answered", `${this.#name}: ${shown(reply)}`);
    }
    if (request.type !== "plain" || isError(reply) || around.some(({ type }) => type === "script")) return;
    const [, argument = ""] = request.words;
    const token = reply.items[0] ?? reply;
    if (headOf(request) === "q.lock" && token.type === ":") this.node.tokens.set(argument, token.text);
    if (headOf(request) === "watch")
      this.#watched.set(client, [...(this.#watched.get(client) ?? []), ...request.words]);
    if (headOf(request) === "unwatch") this.#watched.delete(client);
    if (headOf(request) === "hello") this.#protocols.set(client, argument);
    if (headOf(request) === "select") this.#databases.set(client, argument);
  }

  /** True: the request was answered before, so it may change nothing. */
  #checkRepetition(client: string, request: Request, lines: readonly Words[], reply: Reply): boolean {
    const head = headOf(request);
    const watched = lines.length > 1 ? this.#watched.get(client) : undefined;
    if (watched !== undefined) this.#watched.delete(client);
    if (head !== "q.once" && head !== "q.batch") return false;
    const name = JSON.stringify([
      client,
      this.#databases.get(client) ?? "0",
      this.#protocols.get(client),
      watched,
      lines,
    ]);
    const first = this.#firstReplies.get(name);
    const { nowMs } = this.node;
    if (first === undefined || first.untilMs <= nowMs) {
      // A command with a condition, such as Q.CAS, is refused without an error. These have none.
      const isRefused = !innermost(request, reply).some(
        (part) => /^(h?incr(by)?|decr(by)?|append|[hm]set)$/.test(headOf(part.request)) && !isError(part.reply),
      );
      // Errors from before the log are not stored. Those of the data are.
      const isStored = !isError(reply) || /^(OUTOFBOUNDS|WRONGTYPE|CONFLICT|ONLYUP|HELD)/.test(reply.text);
      if (isStored)
        this.#firstReplies.set(name, { reply, untilMs: nowMs + retentionMs[isRefused ? "refusal" : "reply"] });
      return false;
    }
    // A request that waits for a lock asks whether its token still holds it.
    if (reply.type === "_" && lines.some((words) => words.includes("Q.LOCK") && words.includes("WAIT"))) return false;
    if (this.node.machines.length > 1 && isTooLongToRepeat(reply, first.reply)) return true;
    const results = (each: Reply): Reply => (head === "q.batch" ? (each.items[2] ?? each) : each);
    const differing = differences(request, reply, first.reply);
    const isAnsweredAnew = differing.length > 0 && differing.every((each) => isAboutNode(each.request));
    if (!isAnsweredAnew && !areEqual(results(first.reply), results(reply))) {
      const details = [`first: ${shown(first.reply)}`, `then:  ${shown(reply)}`];
      throw new Failure(
        "repeated",
        `${head} on ${this.#name} gets ${classOf(reply)} after ${classOf(first.reply)}`,
        details,
      );
    }
    this.#coverage?.count("repeated requests");
    return true;
  }

  #checkChanges(before: MemoryNode["entries"], client: string, mustBeUnchanged: boolean): void {
    if (!mustBeUnchanged && !client.endsWith("shop")) return;
    if (mustBeUnchanged && this.messages.length > 0)
      throw new Failure("unchanged", `a request that should change nothing publishes on ${this.#name}`);
    if (this.messages.some((text) => !shopRights.write.some((prefix) => text.startsWith(prefix))))
      throw new Failure("rights", `a user publishes on a foreign channel on ${this.#name}`);
    const changed = changedEntries(before, this.node.entries, bookkeeping);
    if (mustBeUnchanged && changed.length > 0) {
      const summary = `a request that should change nothing changes table ${changed[0]?.table} on ${this.#name}`;
      throw new Failure("unchanged", summary, changed.slice(0, 4).map(describeEntry));
    }
    const isForeign = ({ content }: StoredEntry): boolean =>
      content !== undefined && !shopRights.write.some((prefix) => content.key.startsWith(prefix));
    const foreign = changed.find(isForeign);
    if (foreign !== undefined)
      throw new Failure("rights", `a user changes a foreign key on ${this.#name}`, [describeEntry(foreign)]);
  }

  /** Writes a record on every shard. */
  async #writeEverywhere(): Promise<void> {
    await this.node.send("visitor", [["SCRIPT", "LOAD", "return 0"]]);
  }

  async restart(hasCheckpoint: boolean): Promise<void> {
    const { node } = this;
    // Some entries end only with the next record, which the start writes.
    await this.#writeEverywhere();
    if (hasCheckpoint) await node.checkpoint();
    const [before, beforeMs] = [node.entries, node.nowMs];
    await node.start();
    if (node.nowMs !== beforeMs) throw new Failure("answered", `the start of ${this.#name} takes time`);
    const changed = changedEntries(before, node.entries, "w");
    if (changed.length === 0) return;
    const summary = `table ${changed[0]?.table} on ${this.#name} differs after ${hasCheckpoint ? "a checkpoint is loaded" : "a replay"}`;
    throw new Failure("stored", summary, changed.slice(0, 4).map(describeEntry));
  }

  /** Loads a snapshot of each shard into a new machine. */
  #checkSnapshots(): void {
    for (const machine of this.node.machines) {
      const copy = new CounterMachine();
      for (const { key, value } of machine.snapshot()) copy.loadEntry(key, value);
      copy.finishLoad("snapshot");
      if (copy.stateHash() !== machine.stateHash()) {
        throw new Failure("stored", `a snapshot of ${this.#name} has another hash when it is loaded`);
      }
    }
  }
}

/** The beginning of an error, or the type of another reply. */
function classOf(reply: Reply): string {
  return isError(reply) ? reply.text.split(" ").slice(0, 5).join(" ").slice(0, 40) : `a reply of type ${reply.type}`;
}

class Run {
  readonly transcript: string[] = [];
  readonly #options: RunOptions;
  readonly #single: CheckedNode;
  readonly #sharded: CheckedNode;
  readonly #redis: RedisPeer | undefined;
  /** False after a known difference has given the nodes different states, and if several shards have more room. */
  #areNodesAlike: boolean;
  #client = "admin";
  readonly #context: Context;

  constructor(scenario: Scenario, options: RunOptions, thrown: unknown[]) {
    this.#options = options;
    this.#areNodesAlike = !hasLittleRoom(scenario.limits);
    this.#context = {
      isLarge: scenario.isLarge === true,
      hasBacklogs: scenario.limits?.expiriesPerRecordMax !== undefined,
      hasLongFields: scenario.steps
        .flatMap((step) => (step.type === "send" ? step.requests.flatMap(treeOf) : []))
        .some(
          (part) =>
            part.type === "plain" &&
            /^h(m?set|incr)/.test(headOf(part)) &&
            part.words.slice(2).some(({ length }) => length > 64),
        ),
    };
    this.#redis = scenario.isForRedis ? options.redis : undefined;
    const sizeOf = (step: Step): number =>
      step.type === "send"
        ? step.requests
            .flatMap(linesOf)
            .flat()
            .reduce((sum, word) => sum + word.length, 0)
        : 0;
    const sizes = scenario.steps.map(sizeOf);
    // A short script or RENAME over shards writes the pages of whole sets, which many steps may have filled.
    const setBytes = Math.min(
      32 * 1_024,
      sizes.reduce((sum, size) => sum + size, 0),
    );
    const requestBytesMax = Math.max(scenario.isLarge ? 3 * 2 ** 20 : setBytes, ...sizes);
    const common = {
      nowMs: this.#redis === undefined ? startMs : Date.now(),
      requestBytesMax,
      thrown,
      failpoint: options.failpoint,
      limits: scenario.limits,
    };
    this.#single = new CheckedNode("one shard", { ...common, shards: 1 });
    const sharded = { ...common, shards: scenario.shards, onRecord: options.onRecord };
    this.#sharded = new CheckedNode("several shards", sharded, options.coverage);
    this.transcript.push(`# quipu dev --shards ${scenario.shards}`);
    if (scenario.limits !== undefined) this.transcript.push(`# with the limits ${JSON.stringify(scenario.limits)}`);
  }

  get #both(): readonly CheckedNode[] {
    return [this.#single, this.#sharded];
  }

  async start(): Promise<void> {
    for (const { node } of this.#both) await node.start();
    await this.#redis?.clear();
    await this.#sleep(0);
  }

  async step(step: Step): Promise<void> {
    const { coverage } = this.#options;
    if (step.type === "send") await this.#sendInPieces(step);
    else if (step.type === "sleep") this.transcript.push(`# ${step.ms} ms pass`);
    else if (step.type === "split") {
      this.transcript.push(`# the shard of ${printed([step.key])} is split at the slot of this key`);
      if (await this.#sharded.node.split(step.key)) coverage?.count("splits");
    } else if (step.type === "merge") {
      this.transcript.push(`# the shard of ${printed([step.key])} is merged with another one`);
      if (await this.#sharded.node.merge(step.key)) coverage?.count("merges");
    } else {
      this.transcript.push(`# the node is killed${step.hasCheckpoint ? " after a checkpoint" : ""}, and started again`);
      for (const each of this.#both) await each.restart(step.hasCheckpoint);
      await this.#redis?.send([["RESET"]]);
      coverage?.count(step.hasCheckpoint ? "loaded checkpoints" : "replays");
    }
    const ms = step.type === "sleep" ? step.ms : 0;
    const tidiedMs = ms > tidyingMs ? await this.#tidy(ms) : 0;
    const { node } = this.#single;
    const untilMs = node.nowMs + ms - tidiedMs;
    // The parts of a hold end a moment after it. If the clock jumped over both, they would keep closed windows for longer.
    while (node.nextHoldEndMs > node.nowMs && node.nextHoldEndMs < untilMs)
      await this.#sleep(node.nextHoldEndMs - node.nowMs);
    await this.#sleep(Math.max(0, untilMs - node.nowMs));
    if (this.#areNodesAlike) this.#compareStates();
  }

  /** Lets transactions over shards store their replies before the clock jumps by `jumpMs`. Returns the ms it has slept. */
  async #tidy(jumpMs: number): Promise<number> {
    const hasPendingReplies = (): boolean => this.#sharded.node.machines.some((each) => each.hasPendingReplies);
    let ms = 0;
    do {
      await this.#sleep(tidyingMs);
      ms += tidyingMs;
    } while (hasPendingReplies() && ms + tidyingMs <= Math.min(jumpMs, recoveryMs));
    return ms;
  }

  #compareStates(): void {
    const messages = this.#both.map((each) => each.messages.join());
    if (messages[0] !== messages[1]) throw new Failure("shards", "the messages differ", messages.map(abridged));
    const key = differingKey(storedKeysOf(this.#sharded.node), storedKeysOf(this.#single.node), 0);
    if (key !== undefined)
      throw new Failure("shards", "the keys differ", [`one shard: ${key[1]}`, `several:   ${key[0]}`]);
    const [one = "", several = ""] = this.#both.map(({ node }) => node.machines.flatMap(heldUnderNames).sort().join());
    if (one === several) return;
    const details = [`one shard: ${abridged(one)}`, `several:   ${abridged(several)}`];
    throw new Failure("shards", "the amounts held of missing keys differ", details);
  }

  /**
   * Brings both nodes to the same time, at least `ms` later, at which all that is due has ended, also holds over shards.
   */
  async #sleep(ms: number): Promise<void> {
    const nodes = this.#both.map(({ node }) => node);
    const isEnding = (): boolean =>
      nodes.some(({ machines, nowMs }) =>
        machines.some((each) => each.nextDueMs <= nowMs || [...each.overdueHoldParts].length > 0),
      );
    for (let round = 0; round === 0 || isEnding(); round++) {
      if (round > 50) throw new Failure("shards", "something that is due does not end");
      const untilMs = Math.max(...nodes.map(({ nowMs }) => nowMs)) + (round === 0 ? ms : 100);
      for (const node of nodes) await node.sleepUntil(untilMs);
    }
  }

  /**
   * A hold may expire while a request waits, and its amounts come back on other shards a moment later. So if there are
   * holds, the rest of the pipeline is sent after that moment.
   */
  async #sendInPieces(step: SendStep): Promise<void> {
    const { requests, client } = step;
    const end = requests.findIndex(asksToWait) + 1;
    const hasHolds = (): boolean =>
      this.#single.node.entries.flat().some(({ table }) => table === "h") ||
      requests.slice(0, end).flatMap(linesOf).flat().includes("Q.HOLD");
    if (end === 0 || end === requests.length || client.endsWith("visitor") || !hasHolds())
      return await this.#send(step);
    await this.#send({ ...step, requests: requests.slice(0, end) });
    await this.#sleep(0);
    await this.#sendInPieces({ ...step, requests: requests.slice(end), pauseMs: 0 });
  }

  async #send(step: SendStep): Promise<void> {
    const { pauseMs = 0 } = step;
    if (pauseMs > 0) {
      // As before a long sleep.
      await this.#tidy(pauseMs);
      this.transcript.push(`# the node is paused for ${pauseMs} ms`);
      // The amounts of an expired hold come back when a record has ended it, and each shard has records of its own.
      this.#areNodesAlike &&= this.#single.node.nextHoldEndMs > this.#single.node.nowMs + pauseMs;
    }
    if (step.client !== this.#client || step.client.endsWith("visitor")) this.transcript.push(`# as ${step.client}`);
    this.#client = step.client;
    if (step.requests.length > 1) this.transcript.push(`# ${step.requests.length} requests in a pipeline`);
    const lines = step.requests.flatMap(linesOf);
    this.transcript.push(...lines.map((words) => printed(withTokens(words, this.#sharded.node.tokens))));
    const single = await this.#single.send(step);
    const sharded = await this.#sharded.send(step);
    if (this.#areNodesAlike) {
      this.#areNodesAlike = this.#compare("shards", step, sharded, single);
      this.#options.coverage?.count("steps compared between one shard and several");
    }
    if (this.#redis !== undefined) await this.#compareWithRedis(this.#redis, step, single);
  }

  async #compareWithRedis(redis: RedisPeer, step: SendStep, replies: readonly Reply[]): Promise<void> {
    const isAlike = this.#compare("redis", step, replies, await redis.send(step.requests.flatMap(linesOf)));
    this.#options.coverage?.count("steps compared with Redis");
    const keys = storedKeysOf(this.#single.node);
    const key = differingKey(keys, await redis.keys(), redisToleranceMs);
    if (key !== undefined && isAlike)
      throw new Failure("redis", "the keys differ", [`Redis: ${key[1]}`, `Quipu: ${key[0]}`]);
    if (!isAlike) await this.#alignRedis(redis, keys);
  }

  /** After a known difference, gives Redis the same keys, watched keys and selected database as the nodes. */
  async #alignRedis(redis: RedisPeer, keys: readonly StoredKey[]): Promise<void> {
    await redis.load(keys);
    const [info] = (await this.#single.node.send("admin", [["CLIENT", "INFO"]])) ?? [];
    // The load has changed watched keys only in Redis.
    const lines = [["UNWATCH"], ["SELECT", / db=(\d+)/.exec(info?.text ?? "")?.[1] ?? "0"]];
    await redis.send(lines);
    for (const { node } of this.#both) await node.send("admin", lines);
  }

  /** False: a known difference may have changed the state, so the later replies were not compared. */
  #compare(other: "shards" | "redis", step: SendStep, replies: readonly Reply[], expected: readonly Reply[]): boolean {
    const known = (this.#options.known ?? knownDifferences).filter((row) => row.from === other);
    const none: Reply = { type: "_", text: "no reply", items: [] };
    const asked = step.requests.flatMap((request) => [
      ...linesOf(request)
        .slice(0, -1)
        .map((words) => plain(...words)),
      request,
    ]);
    for (let at = 0; at < Math.max(replies.length, expected.length); at++) {
      const [request, reply] = [requestAt(asked, at), replies[at] ?? none];
      const found = differences(request, reply, expected[at] ?? none);
      // Redis keeps what a failed script has done, so the replies after it are about other keys.
      const failed = other === "redis" ? innermost(request, reply).find(isFailedScript) : undefined;
      const order = treeOf(request);
      for (const difference of found) {
        if (failed !== undefined && order.indexOf(difference.request) > order.indexOf(failed.request)) break;
        const row = known.find(({ matches }) => matches?.(difference, this.#context) === true);
        if (row === undefined) throw unknownDifference(other, difference);
        this.#options.coverage?.countKnown(row);
        if (row.changesState === true) return false;
        // The difference has ended the script in Redis, while it went on here.
        if (other === "redis" && isFailedScript({ ...difference, reply: difference.expected })) return false;
      }
      if (failed !== undefined) return false;
    }
    return true;
  }
}

/** Visitors send MULTI and EXEC as requests of their own. The reply to such an EXEC is for the requests in between. */
function requestAt(asked: readonly Request[], at: number): Request {
  const request = asked[at] ?? plain("QUIT");
  if (headOf(request) !== "exec") return request;
  const start = asked.slice(0, at).findLastIndex((each) => each.type === "plain" && headOf(each) === "multi");
  return start < 0 ? request : { type: "multi", parts: asked.slice(start + 1, at) };
}

function unknownDifference(other: "shards" | "redis", { request, reply, expected }: Difference): Failure {
  const names = other === "redis" ? ["Redis:", "Quipu:"] : ["one shard:", "several:  "];
  const subject = isError(expected) ? "a request" : headOf(request);
  const summary = isError(reply)
    ? `a request gets ${classOf(reply)}`
    : `${subject} gets ${classOf(reply)} instead of ${classOf(expected)}`;
  const details = [`${names[0]} ${shown(expected).slice(0, 600)}`, `${names[1]} ${shown(reply).slice(0, 600)}`];
  return new Failure(other, summary, details);
}

function asFailure(error: unknown): Failure {
  if (error instanceof Failure) return error;
  if (error instanceof QuipuError && error.code === "STORE_CORRUPT") return new Failure("stored", error.message);
  const [summary = "", ...stack] = (error instanceof Error ? (error.stack ?? error.message) : String(error)).split(
    "\n",
  );
  const callers = stack.slice(0, 4).flatMap((line) => /at (?:async )?([^ /]+) \(/.exec(line)?.[1] ?? []);
  return new Failure("throws", `${abridged(summary).slice(0, 200)} in ${callers.join(", ")}`, stack.slice(0, 6));
}

/** Undefined: all checks have passed. */
export async function runScenario(scenario: Scenario, options: RunOptions = {}): Promise<FailedRun | undefined> {
  const thrown: unknown[] = [];
  const onThrown = (error: unknown): void => void thrown.push(error);
  process.on("uncaughtException", onThrown).on("unhandledRejection", onThrown);
  const run = new Run(scenario, options, thrown);
  const ending = [false, true].map((hasCheckpoint): Step => ({ type: "restart", hasCheckpoint }));
  let steps = 0;
  try {
    await run.start();
    for (const step of [...scenario.steps, ...(options.hasEnding === false ? [] : ending)]) {
      steps += 1;
      await run.step(step);
    }
    return undefined;
  } catch (error) {
    return error instanceof EndOfScenario
      ? undefined
      : { failure: asFailure(error), steps, transcript: run.transcript };
  } finally {
    await new Promise(setImmediate);
    process.off("uncaughtException", onThrown).off("unhandledRejection", onThrown);
  }
}
