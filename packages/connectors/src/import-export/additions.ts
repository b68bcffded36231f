/**
 * Adds to counters exactly once, even if this process dies and another one continues.
 *
 * Additions are numbered batches of a session (`Q.BATCH`), and are on disk before they are sent. After a crash, the
 * same batches are sent again under the same numbers, and Quipu returns its first replies. It remembers these only
 * until the import has stored the result. Idempotency keys would stay for a day, and frequent imports would fill the
 * server with them.
 */
import { type ErrorCode, QuipuError } from "@quipu/core";
import { ReplyError, type ReplyValue } from "@quipu/protocol";
import type { CommandWords } from "quipudb-client";
import type { Target } from "./create-entry.ts";
import { nameFrom } from "./entry.ts";
import type { Addition, AdditionJob, ImportDirectory } from "./import-directory.ts";

/** A problem with one addition. An addition that succeeded has undefined instead. */
export interface AdditionProblem {
  readonly why: string;
  /** False if certainly nothing was added. */
  readonly isMade: boolean;
}

/**
 * The maximum number of batches in a job. A server keeps the replies to 1,024 open batches, which is enough for four
 * jobs.
 */
const batchesPerJob = 200;
/**
 * The maximum number of additions in a batch. With its expiry, an addition is up to three operations, and a batch has
 * at most 1,024.
 */
const additionsPerBatch = 340;
/** The maximum size of the keys in a batch, far below the size of a log record. */
const batchBytesMax: number = 256 * 1024;
const batchesInFlight = 8;

/**
 * The batch numbers reserved for each run, more than any run needs. Each run begins with new numbers, so that none is
 * used twice.
 */
const numbersPerRun = 10_000_000;

/** The lifetime of a session, the longest that a server allows. An interrupted import can continue within this time. */
const sessionMs = 7 * 24 * 3_600_000;

/**
 * The errors which mean that the session has ended, or that a batch number was used for other operations. No retry can
 * reveal the batch's outcome.
 */
const unanswerable: ReadonlySet<ErrorCode> = new Set([
  "SESSION_EXPIRED",
  "SESSION_NUMBER_USED",
  "IDEMPOTENCY_MISMATCH",
]);

export class Additions {
  readonly #directory: ImportDirectory;
  readonly #bulk: Target["bulk"];
  /** The jobs that are on disk and not finished yet, by part. */
  readonly #jobs: Map<number, AdditionJob>;
  /** The jobs that an earlier run has begun. */
  readonly #interrupted: ReadonlySet<AdditionJob>;
  #session: Promise<string> | undefined;
  #nextNumber = 0;

  private constructor(directory: ImportDirectory, bulk: Target["bulk"], jobs: Map<number, AdditionJob>) {
    this.#directory = directory;
    this.#bulk = bulk;
    this.#jobs = jobs;
    this.#interrupted = new Set(jobs.values());
  }

  static async open(directory: ImportDirectory, bulk: Target["bulk"]): Promise<Additions> {
    return new Additions(directory, bulk, await directory.additionJobs());
  }

  /**
   * Returns the job that an interrupted run has begun for this part. It must be repeated before any other change of the
   * part.
   */
  unfinished(part: number): AdditionJob | undefined {
    return this.#jobs.get(part);
  }

  /** Creates a job with as many of the additions as fit, and saves it to disk. */
  async begin(part: number, additions: readonly Addition[]): Promise<AdditionJob> {
    const session = await (this.#session ??= this.#openSession());
    const taken: Addition[] = [];
    let batches = 0;
    for (const batch of batchesOf(additions)) {
      if (batches === batchesPerJob) break;
      taken.push(...batch);
      batches += 1;
    }
    const job: AdditionJob = { session, firstNumber: this.#nextNumber, additions: taken };
    this.#nextNumber += batches;
    this.#jobs.set(part, job);
    await this.#directory.saveAdditions(part, job);
    return job;
  }

  /** Sends the job's additions, and resolves to their results in the same order. */
  async make(job: AdditionJob): Promise<readonly (AdditionProblem | undefined)[]> {
    const { session, firstNumber, additions } = job;
    const batches = [...batchesOf(additions)];
    const results: (readonly (AdditionProblem | undefined)[])[] = [];
    let next = 0;
    const worker = async (): Promise<void> => {
      for (let index = next++; index < batches.length; index = next++) {
        const batch = batches[index] as readonly Addition[];
        results[index] = await this.#send(session, firstNumber + index, batch, this.#interrupted.has(job));
      }
    };
    await Promise.all(Array.from({ length: Math.min(batchesInFlight, batches.length) }, worker));
    return results.flat();
  }

  /** Removes a job whose result has been stored, so that the server may forget its replies. */
  async finish(part: number): Promise<void> {
    await this.#directory.removeAdditions(part);
    this.#jobs.delete(part);
  }

  /** Reuses the session of an earlier run if enough of its lifetime is left, and otherwise opens a new one. */
  async #openSession(): Promise<string> {
    const { session, nextNumber } = this.#directory.progress;
    const nowMs = Date.now();
    if (session !== undefined && session.expiresAtMs - nowMs > sessionMs / 2) {
      this.#nextNumber = nextNumber;
      await this.#directory.save({ nextNumber: nextNumber + numbersPerRun });
      return session.id;
    }
    const opened = await this.#bulk.openSession(sessionMs);
    this.#nextNumber = 1;
    await this.#directory.save({ session: opened, nextNumber: 1 + numbersPerRun });
    return opened.id;
  }

  async #send(
    session: string,
    number: number,
    batch: readonly Addition[],
    wasSent: boolean,
  ): Promise<readonly (AdditionProblem | undefined)[]> {
    const open = [...this.#jobs.values()].filter((job) => job.session === session).map((job) => job.firstNumber);
    const id = { session, number, lowestOpen: Math.min(number, ...open) };
    try {
      const { replies, isRepeated } = await this.#bulk.runBatch(id, batch.flatMap(commandsOf));
      return resultsOf(batch, replies, wasSent || isRepeated);
    } catch (error) {
      if (error instanceof QuipuError && unanswerable.has(error.code)) return batch.map(() => forgotten);
      throw error;
    }
  }
}

const forgotten: AdditionProblem = {
  why: "may be missing, because the import was interrupted for too long or its state directory is an old copy; compare the values",
  isMade: true,
};

function* batchesOf(additions: readonly Addition[]): Generator<readonly Addition[], void, undefined> {
  let batch: Addition[] = [];
  let bytes = 0;
  for (const addition of additions) {
    if (batch.length === additionsPerBatch || (bytes > 0 && bytes + addition.key.length > batchBytesMax)) {
      yield batch;
      batch = [];
      bytes = 0;
    }
    batch.push(addition);
    bytes += addition.key.length;
  }
  if (batch.length > 0) yield batch;
}

/** Returns the command for the addition, followed by the commands for its expiry. */
function commandsOf({ key, delta, expiresAtMs, keepsLaterExpiry }: Addition): readonly CommandWords[] {
  const { key: name, field } = nameFrom(key);
  const add: CommandWords = field === undefined ? ["INCRBY", name, delta] : ["HINCRBY", name, field, delta];
  if (expiresAtMs === undefined) return [add];
  if (expiresAtMs === null) return [add, ["PERSIST", name]];
  const expire = ["PEXPIREAT", name, String(expiresAtMs)] as const;
  // GT alone would not set the expiry of a counter that has none.
  return keepsLaterExpiry === true ? [add, [...expire, "NX"], [...expire, "GT"]] : [add, expire];
}

function resultsOf(
  batch: readonly Addition[],
  replies: readonly ReplyValue[],
  isRepeated: boolean,
): readonly (AdditionProblem | undefined)[] {
  let at = 0;
  return batch.map((addition) => {
    const [sum, ...expiry] = replies.slice(at, (at += commandsOf(addition).length));
    // The user may still have had the right at the earlier attempt.
    if (sum instanceof ReplyError && sum.code === "NOPERM" && isRepeated)
      return { why: `may be missing; compare the values: ${sum.text}`, isMade: true };
    if (sum instanceof ReplyError) return { why: sum.text, isMade: false };
    const { delta, total } = addition;
    if ((typeof sum === "number" || typeof sum === "bigint") && sum < BigInt(total)) {
      const why = `Quipu has ${sum} after adding ${delta}, but Redis has ${total}, so counts were lost or subtracted in Quipu; correct the value in Quipu`;
      return { why, isMade: true };
    }
    const error = expiry.find((reply) => reply instanceof ReplyError);
    return error === undefined ? undefined : { why: `its expiry was not changed: ${error.text}`, isMade: true };
  });
}
