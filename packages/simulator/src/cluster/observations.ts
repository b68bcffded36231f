/**
 * Records what clients saw of the tally counters (which are only ever incremented by one), for the checkers in
 * ../linearizability. A request with an idempotency key or a session number is one operation, however often it was
 * sent.
 */
import { invariant } from "@quipu/core";
import type { Command, ReadOperation } from "@quipu/state";
import { SimulationFailure } from "../failure.ts";
import { checkAddAndGet } from "../linearizability/add-and-get.ts";
import type { HistoryOperation, HistoryPosition } from "../linearizability/history.ts";
import { keyModel } from "../linearizability/models.ts";
import { searchLinearization } from "../linearizability/search.ts";
import { drawTimeline } from "../linearizability/timeline.ts";
import type { Verdict } from "../linearizability/verdict.ts";
import { checkWitness } from "../linearizability/witness.ts";
import type { ClientObserver, ObservedRequest } from "../model/client.ts";
import type { History } from "../model/history.ts";
import type { Point } from "../model/naive-model.ts";
import type { Repeatable } from "../model/requests.ts";
import { textOf } from "../text.ts";

interface Asked {
  readonly process: number;
  readonly key: string;
  invokedAt: number;
  returnedAt: number | undefined;
  result: number | undefined;
  attempts: number;
  refusals: number;
}

const tallyPrefix = "t";
/**
 * The number of steps that the search may try in one run, so that it stays fast. If it cannot decide, the other two
 * checks still apply.
 */
const searchStepsMax = 20_000;
/**
 * The search runs on one seed in this many. It is an independent check, but costs more than the two specialized ones.
 */
const searchEvery = 8;

export class Observations implements ClientObserver {
  readonly #history: History;
  readonly #nowUs: () => number;
  readonly #seed: number;
  readonly #operations: HistoryOperation[] = [];
  readonly #repeatables = new Map<Repeatable, Asked>();

  constructor(history: History, nowUs: () => number, seed: number) {
    this.#history = history;
    this.#nowUs = nowUs;
    this.#seed = seed;
  }

  answered(request: ObservedRequest, reply: string, point: Point | undefined): void {
    const { operation, command, repeatable } = request;
    if (operation !== undefined) this.#read(request, operation, reply, point);
    else if (repeatable !== undefined) this.#repeatableAnswered(repeatable, request, reply);
    else if (command !== undefined && point !== undefined) this.#addAnswered(request, command, reply, point);
  }

  failed(request: ObservedRequest, outcome: "definite" | "unknown"): void {
    const { command, repeatable } = request;
    if (repeatable !== undefined) {
      const asked = this.#asked(repeatable, request);
      if (asked === undefined) return;
      asked.attempts += 1;
      if (outcome === "definite") asked.refusals += 1;
      return;
    }
    const key = command === undefined ? undefined : tallyOf(command);
    if (key === undefined || outcome === "definite") return;
    this.#operations.push({
      kind: "add",
      argument: 1,
      result: undefined,
      key,
      process: processOf(request),
      invokedAt: request.sentUs,
      returnedAt: undefined,
    });
  }

  /** Returns all operations in the checkers' format; if `withPositions` is true, with their positions in the log. */
  history(withPositions: boolean): readonly HistoryOperation[] {
    // A pipelined read does not report its position.
    const operations = withPositions
      ? this.#operations.filter(({ position, returnedAt }) => position !== undefined || returnedAt === undefined)
      : this.#operations.map((operation) => ({ ...operation, position: undefined }));
    for (const [repeatable, asked] of this.#repeatables) {
      const { process, key, invokedAt, returnedAt, result, attempts, refusals } = asked;
      if (returnedAt === undefined && attempts <= refusals) continue;
      const point = withPositions ? this.#history.firstPoint(repeatable.intent.text) : undefined;
      // No attempt of this request was ever applied, so it is not part of the history.
      if (withPositions && point === undefined && returnedAt === undefined) continue;
      const position = point === undefined ? undefined : positionOf(point);
      operations.push({ kind: "add", argument: 1, result, key, process, invokedAt, returnedAt, position });
    }
    return operations;
  }

  /** Throws a {@link NotLinearizableFailure} if no order explains what the clients saw. */
  check(): void {
    const positioned = this.history(true);
    const blind = this.history(false);
    this.#judge("by position", positioned, checkWitness(positioned));
    this.#judge("black box", blind, checkAddAndGet(blind));
    if (this.#seed % searchEvery !== 0) return;
    const model = keyModel({ initial: null });
    this.#judge("search", blind, searchLinearization(blind, { model, stepsMax: searchStepsMax }));
  }

  #judge(checker: string, operations: readonly HistoryOperation[], verdict: Verdict): void {
    if (verdict.type !== "not-linearizable") return;
    const title = `seed ${this.#seed}, ${checker}`;
    throw new NotLinearizableFailure(`${checker}: ${verdict.why}`, drawTimeline(operations, { title, verdict }));
  }

  #read(request: ObservedRequest, operation: ReadOperation, reply: string, point: Point | undefined): void {
    if (operation.type !== "get" || operation.database !== 0) return;
    const key = textOf(operation.key);
    if (!key.startsWith(tallyPrefix)) return;
    this.#operations.push({
      kind: "read",
      result: reply === "nil" ? null : integerOf(reply),
      key,
      process: processOf(request),
      invokedAt: request.sentUs,
      returnedAt: this.#nowUs(),
      position: point === undefined ? undefined : positionOf(point),
    });
  }

  #addAnswered(request: ObservedRequest, command: Command, reply: string, point: Point): void {
    const key = tallyOf(command);
    if (key === undefined || !reply.startsWith("i:")) return;
    this.#operations.push({
      kind: "add",
      argument: 1,
      result: integerOf(reply),
      key,
      process: processOf(request),
      invokedAt: request.sentUs,
      returnedAt: this.#nowUs(),
      position: positionOf(point),
    });
  }

  #repeatableAnswered(repeatable: Repeatable, request: ObservedRequest, reply: string): void {
    const asked = this.#asked(repeatable, request);
    if (asked === undefined) return;
    asked.attempts += 1;
    // A session's reply has the position, a replay flag and the replies. A refusal for age says nothing about earlier
    // attempts.
    const value = /^(?:\[b:[\d-]+,i:[01],\[)?i:(-?\d+)\]*$/.exec(reply)?.[1];
    if (value === undefined || asked.returnedAt !== undefined) return;
    asked.returnedAt = this.#nowUs();
    asked.result = Number(value);
  }

  #asked(repeatable: Repeatable, request: ObservedRequest): Asked | undefined {
    const { tally } = repeatable.intent;
    if (tally === undefined) return undefined;
    let asked = this.#repeatables.get(repeatable);
    if (asked === undefined) {
      asked = {
        process: processOf(request),
        key: tally.slice(tally.indexOf("/") + 1),
        invokedAt: request.sentUs,
        returnedAt: undefined,
        result: undefined,
        attempts: 0,
        refusals: 0,
      };
      this.#repeatables.set(repeatable, asked);
    }
    asked.invokedAt = Math.min(asked.invokedAt, request.sentUs);
    return asked;
  }
}

/** A failed linearizability check, with a timeline of the operations that conflict. */
export class NotLinearizableFailure extends SimulationFailure {
  readonly timeline: string;

  constructor(message: string, timeline: string) {
    super("linearizability", message);
    this.timeline = timeline;
  }
}

/** Returns the tally counter that a plain command increments by one, or undefined for any other command. */
function tallyOf(command: Command): string | undefined {
  if (command.type !== "add" || command.database !== 0 || command.delta !== 1) return undefined;
  const key = textOf(command.key);
  return key.startsWith(tallyPrefix) ? key : undefined;
}

function integerOf(reply: string): number {
  invariant(reply.startsWith("i:"), `not an integer: ${reply}`);
  return Number(reply.slice(2));
}

function processOf({ client }: ObservedRequest): number {
  return Number(client.slice(1));
}

/** Converts a point to a position. Expiry, which a record does before its first command, touches no tally. */
function positionOf({ lsn, step }: Point): HistoryPosition {
  return { lsn, index: step };
}
