/**
 * Sends the requests of simulated clients, each to a random node. If the answer matters, the request has an idempotency
 * key and is retried at any node until its outcome is known.
 */
import { type Int64, InternalError, QuipuError, type Random } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import type { Caller, HandlerRequest } from "@quipu/shard";
import {
  type Command,
  defaultLimits,
  eachKey,
  type OnceCommand,
  type Operation,
  operationsOf,
  isTimeInDoubt,
  type OutcomeValue,
  ownedId,
  type ReadOperation,
  senderOf,
  shortageBits,
} from "@quipu/state";
import { describe, tellsOfDoubt } from "../cluster/error-text.ts";
import type { ClusterHost } from "../cluster/host.ts";
import type { ClusterFailpointSet } from "../cluster/failpoint-set.ts";
import type { AdminPort } from "../cluster/node-under-test.ts";
import type { ClusterSwarm } from "../cluster/swarm.ts";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import { bytesOf, commandText, outcomeText } from "../text.ts";

export type Answer = OutcomeValue | QuipuError;

export interface AskingUser {
  readonly name: string;
  /** The `resourceBits` of the resources for which the user has reached its limit. */
  readonly exhausted: number;
}

/** A request with an idempotency key, and its first reply. */
export interface AnsweredRequest {
  readonly name: string;
  readonly user?: AskingUser | undefined;
  readonly command: OnceCommand["command"];
  readonly outcome: OutcomeValue;
  /** The numbers of splits and merges that had happened when the reply came. */
  readonly splits: number;
  readonly merges: number;
}

export interface AskerOptions {
  readonly hosts: readonly ClusterHost[];
  readonly swarm: ClusterSwarm;
  readonly scheduler: Scheduler;
  readonly wanted: () => "new" | "unresolved" | "none";
  readonly afterGo: (host: ClusterHost) => void;
  readonly guard: (action: () => void) => void;
  readonly random: Random;
  readonly effects: Effects;
  readonly failpoints: ClusterFailpointSet;
}

const latencyUsMax = 300;
/** The longest pause between two attempts, or two searches for a node that serves. */
const retryUsMax = 50_000;
/** A shortage lasts for seconds, and faster retries would use up the events of the run. */
const shortageRetryUsMax = 1_500_000;
/**
 * The minimum request timeout once the faults have ended: enough for the slowest disks and links that a seed can draw.
 */
const healedTimeoutUs = 8_000_000;
/**
 * The retention of idempotency keys. It exceeds the errors of clocks: log time may begin an hour late, and then catch
 * up.
 */
const retentionMs = 86_400_000;

export class Asker {
  readonly #options: AskerOptions;
  readonly #waiting = new Map<ProcessIncarnation, Set<(error: QuipuError) => void>>();
  /** The last answer to each request whose outcome is not known yet, by the request's name. */
  readonly #unknown = new Map<string, string>();
  /** The number of splits at the last refusal for a shortage. */
  #splitsAtShortage = Infinity;
  readonly answered: AnsweredRequest[] = [];

  constructor(options: AskerOptions) {
    this.#options = options;
  }

  /** Fails all requests in progress at a process that has ended. */
  lost(incarnation: ProcessIncarnation): void {
    const waiting = this.#waiting.get(incarnation);
    this.#waiting.delete(incarnation);
    for (const fail of waiting ?? []) fail(new QuipuError("CONNECTION_LOST", "the node died"));
  }

  /** Describes the unresolved requests, for the message of a stuck run. */
  get waiting(): string {
    return [...this.#unknown].map(([name, answer]) => `${name} got ${answer}`).join(", ");
  }

  /** Sends a command once, to a random node. */
  ask(command: Command, user?: AskingUser): Promise<Answer> {
    return this.#ask({ type: "write", command }, user && senderOf(user.name, user.exhausted));
  }

  /** Sends a linearizable read, which does not go through the log, once to a random node. */
  async read(asked: ReadOperation): Promise<Answer> {
    const skips = this.#options.failpoints.scan !== undefined && asked.type === "scan" && asked.cursor > 0;
    const operation = skips ? { ...asked, cursor: slotCount - 1 } : asked;
    const ignoring = { type: "readInOrder", operation, ifReserved: "ignore" } as const;
    const answer = await this.#ask(
      this.#options.failpoints.read === undefined ? { type: "read", operation } : ignoring,
    );
    return answer instanceof QuipuError || !isRetriable(answer) ? answer : new QuipuError("ABORTED", "not read");
  }

  /**
   * Sends a command with `name` as its idempotency key until its outcome is known, and records it in {@link answered}.
   */
  async askUntilKnown(name: string, command: OnceCommand["command"], user?: AskingUser): Promise<OutcomeValue> {
    const { effects } = this.#options;
    const isOverShards = this.isOverShards(command);
    const outcome = await this.repeat({ name, command, user });
    this.answered.push({
      name,
      command,
      user,
      outcome,
      splits: effects.get("shard split"),
      merges: effects.get("shards merged"),
    });
    if (isOverShards && outcome.type === "array") effects.count("transaction over shards");
    return outcome;
  }

  /** Sends a request with its idempotency key until a reply comes that another attempt would not change. */
  async repeat({ name, command, user }: Pick<AnsweredRequest, "name" | "command" | "user">): Promise<OutcomeValue> {
    const once = onceNamed(name, command, user);
    const { scheduler, swarm } = this.#options;
    for (;;) {
      const sinceUs = scheduler.nowUs;
      const answer = await this.ask(once, user);
      const outcome = answer instanceof QuipuError ? refusalOf(answer) : answer;
      // A shard answers so only if the request has waited in vain for an earlier one. Clocks drift, and may jump.
      const hasWaited = scheduler.nowUs - sinceUs >= (defaultLimits.waitingMsMax * 1_000) / 2 || swarm.wallJumps > 0;
      const isInDoubt = hasWaited && outcome?.type === "error" && outcome.code === "INDOUBT";
      if (outcome !== undefined && !isInDoubt && !isRetriable(outcome)) {
        this.#unknown.delete(name);
        return outcome;
      }
      this.#unknown.set(name, answer instanceof QuipuError ? answer.message : outcomeText(answer));
      await this.pause(retryUsMax);
    }
  }

  /** Sends an operation that needs no idempotency key until it succeeds, or fails with one of the `allowed` codes. */
  async insist(operation: Operation, ...allowed: readonly string[]): Promise<OutcomeValue> {
    for (; ; await this.pause(retryUsMax)) {
      const answer = await this.ask(operation);
      if (answer instanceof QuipuError) continue;
      if (answer.type !== "error" || allowed.includes(answer.code)) return answer;
      const isTemporary = answer.code === "ABORTED" || answer.code === "OVERLOADED";
      check(isTemporary, "reply-differs", () => `${commandText(operation)} answered ${outcomeText(answer)}`);
    }
  }

  /** True if a shortage may have refused this part of a batch or a transaction. A stored reply does not give the reason. */
  mayBeShortage(reply: OutcomeValue): boolean {
    return this.#options.swarm.shortages > 0 && outcomeText(reply).includes("OVERLOADED");
  }

  /** Returns the shard of a key according to a node that serves, or 0 if none does. */
  shardOf(key: Uint8Array): number {
    return this.#options.hosts.find(({ isReachable }) => isReachable)?.process?.shardOf(key) ?? 0;
  }

  /** True if the command's keys are on several shards at present. */
  isOverShards(command: Command): boolean {
    const shards = new Set<number>();
    for (const operation of operationsOf(command)) eachKey(operation, (_, key) => void shards.add(this.shardOf(key)));
    return shards.size > 1;
  }

  /** Waits for `usMin`, and then for a random time of up to `usMax`. */
  pause(usMax: number, usMin: number = 0): Promise<void> {
    const { scheduler, random } = this.#options;
    return new Promise((resolve) => void scheduler.schedule(usMin + random.below(usMax) + 1, undefined, resolve));
  }

  async #ask(request: HandlerRequest, sender?: string): Promise<Answer> {
    const [answer] = await this.pipeline([request], sender);
    if (request.type === "write" && shortagesOf(answer as Answer) !== 0) {
      this.#countShortage(request.command, shortagesOf(answer as Answer));
      await this.pause(shortageRetryUsMax);
    } else if (!(answer instanceof QuipuError) && isTimeInDoubt(answer as OutcomeValue)) {
      this.#options.effects.count("refused for a time in doubt");
      await this.pause(shortageRetryUsMax);
    }
    return answer as Answer;
  }

  #countShortage(command: Command, shortages: number): void {
    const { effects } = this.#options;
    if ((shortages & shortageBits.memory) !== 0) effects.count("refused for lack of memory");
    if ((shortages & shortageBits.disk) !== 0) effects.count("refused for lack of disk");
    if (this.isOverShards(command)) effects.count("shortage met a transaction");
    if (command.type === "hold") effects.count("shortage met a hold");
    if (effects.get("shard split") > this.#splitsAtShortage) effects.count("shortage met a split");
    this.#splitsAtShortage = effects.get("shard split");
  }

  /** Sends requests together, once, on one connection to a random node. Checks that the replies keep their order. */
  async pipeline(requests: readonly HandlerRequest[], sender?: string): Promise<readonly Answer[]> {
    return await this.#atAnyNode((host) => this.#send(host, requests, sender));
  }

  /** Runs a command of an operator once, on a random node. If it fails, returns the error after a pause. */
  async administer(command: (port: AdminPort) => Promise<unknown>): Promise<QuipuError | undefined> {
    const { guard, effects } = this.#options;
    const error = await this.#atAnyNode(
      (host) =>
        new Promise<QuipuError | undefined>((resolve) => {
          const settle = (result?: QuipuError): void => {
            stopWaiting();
            resolve(result);
          };
          const fail = (thrown: unknown): void => {
            if (thrown instanceof QuipuError && !(thrown instanceof InternalError)) settle(thrown);
            else guard(() => check(false, "threw", () => describe(thrown)));
          };
          const stopWaiting = this.#connect(host, settle, () => {
            const port = host.process?.adminPort;
            if (port === undefined) settle(new QuipuError("SHUTTING_DOWN", "it does not serve"));
            else command(port).then(() => settle(), fail);
          });
        }),
    );
    if (error !== undefined && tellsOfDoubt(error.message)) effects.count("refused for a time in doubt");
    if (error !== undefined) await this.pause(error.code === "OVERLOADED" ? shortageRetryUsMax : retryUsMax);
    return error;
  }

  async #atAnyNode<Result>(action: (host: ClusterHost) => Promise<Result>): Promise<Result> {
    const { random, hosts } = this.#options;
    for (;;) {
      const serving = hosts.filter(({ isReachable }) => isReachable);
      const host = serving[random.below(Math.max(1, serving.length))];
      if (host !== undefined) return await action(host);
      await this.pause(retryUsMax);
    }
  }

  /**
   * Calls `arrive` when a request reaches the node, and `fail` if the node dies or takes too long. Returns a function
   * that ends the wait.
   */
  #connect(host: ClusterHost, fail: (error: QuipuError) => void, arrive: () => void): () => void {
    const { scheduler, random, swarm, wanted, afterGo } = this.#options;
    const { incarnation } = host;
    const timeoutUs = wanted() === "new" ? swarm.timeoutUs : Math.max(swarm.timeoutUs, healedTimeoutUs);
    const cancel = scheduler.schedule(timeoutUs, undefined, () => {
      host.met("client timeout");
      fail(new QuipuError("CONNECTION_LOST", "no answer"));
    });
    const waiting = this.#waiting.get(incarnation) ?? new Set();
    this.#waiting.set(incarnation, waiting.add(fail));
    scheduler.schedule(random.below(latencyUsMax), incarnation, () => {
      arrive();
      afterGo(host);
    });
    return () => {
      cancel();
      this.#waiting.get(incarnation)?.delete(fail);
    };
  }

  #send(
    host: ClusterHost,
    requests: readonly HandlerRequest[],
    sender: string | undefined,
  ): Promise<readonly Answer[]> {
    const { guard } = this.#options;
    return new Promise((resolve) => {
      const answers: Answer[] = [];
      const settle = (answer: Answer, tag: number): void => {
        // The node has caught an exception of its own.
        if (answer instanceof InternalError) guard(() => check(false, "threw", () => describe(answer.cause)));
        if (answers.length === requests.length) return;
        guard(() =>
          check(tag === answers.length, "reply-order", () => `reply ${tag} comes in place of ${answers.length}`),
        );
        if (answers.push(answer) < requests.length) return;
        stopWaiting();
        resolve(answers);
      };
      const failRest = (error: QuipuError): void => {
        while (answers.length < requests.length) settle(error, answers.length);
      };
      const stopWaiting = this.#connect(host, failRest, () => {
        const handler = host.process?.clientHandler;
        const caller = new CallbackCaller(settle, sender);
        // Half of the requests come as those over HTTP do.
        caller.isSingle = requests.length === 1 && this.#options.scheduler.nowUs % 2 === 0;
        if (handler === undefined) failRest(new QuipuError("SHUTTING_DOWN", "it does not serve"));
        else for (const [tag, request] of requests.entries()) handler.submit(caller, tag, request);
      });
    });
  }
}

/** Returns the command with `name` as its idempotency key. */
export function onceNamed(name: string, command: OnceCommand["command"], user?: AskingUser): OnceCommand {
  return { type: "once", id: ownedId(user?.name, bytesOf(name)), retentionMs, bornAtMs: null, command };
}

/**
 * Converts an error to a reply if the node itself refused the request and would refuse it again. Otherwise returns
 * undefined.
 */
function refusalOf({ code }: QuipuError): OutcomeValue | undefined {
  return code === "INVALID_ARGUMENT" ? { type: "error", code } : undefined;
}

/** True if the reply says that nothing was done and nothing was remembered, so that a retry may succeed. */
export function isRetriable(answer: OutcomeValue): boolean {
  return answer.type === "error" && (answer.code === "OVERLOADED" || answer.code === "ABORTED") && !isUserLimit(answer);
}

/** True if the reply refuses a request because its user has reached a limit. */
export function isUserLimit(answer: OutcomeValue): boolean {
  return answer.type === "error" && answer.detail?.type === "userLimit" && shortagesOf(answer) === 0;
}

/** Returns the `shortageBits` for which a request was refused. */
function shortagesOf(answer: Answer): number {
  if (answer instanceof QuipuError || answer.type !== "error" || answer.detail?.type !== "userLimit") return 0;
  return answer.detail.resources & (shortageBits.memory | shortageBits.disk);
}

/** A caller that passes each reply to a function. */
export class CallbackCaller implements Caller {
  readonly #settle: (answer: Answer, tag: number) => void;
  readonly user: string | undefined;
  isSingle = false;

  constructor(settle: (answer: Answer, tag: number) => void, sender: string | undefined) {
    this.user = sender;
    this.#settle = settle;
  }

  deliverInteger(tag: number, value: Int64): void {
    this.#settle({ type: "integer", value }, tag);
  }

  deliver(tag: number, outcome: OutcomeValue): void {
    this.#settle(outcome, tag);
  }

  fail(tag: number, error: QuipuError): void {
    this.#settle(error, tag);
  }

  localReply(): void {}

  flush(): void {}
}
