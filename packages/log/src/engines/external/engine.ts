/** Loglets in a datastore: a service that the user already runs. One driver serves all kinds. */
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { Loglet, LogletEngine } from "../../loglet.ts";
import { type AppendAll, AppendQueue } from "./append-queue.ts";
import { drawBatchId, hexOf } from "./batch.ts";
import type { BeforeTurn } from "./batch-writer.ts";
import type { ExternalFailpoint } from "./failpoint.ts";
import { LogRewound, type MarkStore } from "./known-batch.ts";
import { ExternalLoglet } from "./loglet.ts";
import { Pauses } from "./pauses.ts";
import { PollTicks } from "./poll-ticks.ts";
import { type ExternalLog, type ExternalService, isMetadataLog, type LogHead } from "./service.ts";
import { type ExternalEngineSettings, externalEngineSettings } from "./settings.ts";
import { Throttle } from "./throttle.ts";
import { WitnessedLog } from "./witnessed-log.ts";

export interface ExternalEngineOptions {
  /** The caller closes the service, after the loglets. */
  readonly service: ExternalService;
  readonly clock: Clock;
  /** Source of log names and batch ids: two nodes must not use the same seed. */
  readonly random: Random;
  readonly settings?: Partial<ExternalEngineSettings>;
  /**
   * Called when the service returns data that the driver did not write (LOG_CORRUPT). This node stops using the log
   * with these parameters. A single damaged batch is not such a case: readers get a gap in its place.
   */
  readonly onDamage?: (error: QuipuError, parameters: string) => void;
  /** Called when appends have failed for good although the service answers reads, for example because it is read-only. */
  readonly onRefusal?: (error: QuipuError) => void;
  /** Called with each read of the head of an open log when it begins, so that it can be timed. */
  readonly onHeadRead?: (log: string, read: Promise<unknown>) => void;
  /**
   * Called when a log has gone back in time. `check` asks the service again, and rejects with {@link LogRewound} if that
   * is still so. It must not reject.
   */
  readonly onRewind?: (check: () => Promise<unknown>) => Promise<void>;
  /** What this node has seen of each log. A service with chains keeps them itself. */
  readonly marks?: MarkStore | undefined;
  /** Tests only. */
  readonly failpoint?: ExternalFailpoint;
}

export interface ExternalEngine extends LogletEngine<Loglet> {
  open(parameters: string, beforeTurn?: BeforeTurn): Promise<Loglet>;
}

/** Loglets on `service`. Their parameters are JSON: `{"log": name}`. */
export function externalEngine(options: ExternalEngineOptions): ExternalEngine {
  const { service, clock, random, failpoint, onRewind, marks } = options;
  const settings: ExternalEngineSettings = { ...externalEngineSettings, ...options.settings };
  const ticks = new PollTicks(clock, settings.pollMs);
  const throttle = new Throttle(service, clock);
  const sharedQueue = service.appendAll && new AppendQueue(service.appendAll, clock, settings);
  const pauses = new Pauses(clock, random);
  const untilReached = <Result>(action: () => Promise<Result>): Promise<Result> =>
    pauses.untilReached(settings.deadlineMs, action);
  return {
    async prepare(): Promise<string> {
      const log = hexOf(drawBatchId(random));
      await untilReached(() => service.createLog(log));
      return JSON.stringify({ log });
    },
    async open(parameters: string, beforeTurn?: BeforeTurn): Promise<Loglet> {
      const name = parseParameters(parameters);
      const describe = `${service.description}, log ${name}`;
      const witness = { name, describe, marks, clock, silenceMs: 2 * settings.pollMs };
      const open = async (): Promise<readonly [ExternalLog, LogHead]> => {
        const plain = await untilReached(() => service.openLog(name));
        const opened = service.hasChains === true ? plain : new WitnessedLog(plain, witness);
        return [opened, await untilReached(() => opened.head())];
      };
      const [log, head] = await open().catch(async (error: unknown) => {
        if (error instanceof LogRewound) await onRewind?.(open);
        throw error;
      });
      return new ExternalLoglet({
        log,
        head,
        name,
        clock,
        random,
        settings,
        ticks,
        failpoint,
        onRewind,
        beforeTurn,
        queue: sharedQueue ?? new AppendQueue(appendEach, clock, settings),
        engine: service.engine,
        describe,
        valueBytesMax: service.valueBytesMax,
        throttle: isMetadataLog(name) ? undefined : throttle,
        onDamage: (error) => options.onDamage?.(error, parameters),
        onHeadRead: (read) => options.onHeadRead?.(name, read),
        onRefusal: (error) => options.onRefusal?.(error),
      });
    },
    async discard(parameters: string): Promise<void> {
      const name = parseParameters(parameters);
      await untilReached(() => service.removeLog(name));
      marks?.remove(name);
    },
  };
}

const appendEach: AppendAll = (appends) =>
  Promise.all(appends.map(({ log, at, batch, tail }) => log.append(at, batch, tail)));

/** Every service accepts these names as part of a key. */
const namePattern = /^[0-9A-Za-z-]{1,64}$/;

/**
 * The parameters that a chain stores for a segment in a datastore.
 *
 * Returns the name of the log. Throws LOG_CORRUPT for parameters that {@link externalEngine} did not write.
 */
function parseParameters(parameters: string): string {
  try {
    const { log } = JSON.parse(parameters) as { readonly log?: unknown };
    if (typeof log === "string" && namePattern.test(log)) return log;
  } catch {
    // Reported below.
  }
  throw new QuipuError(
    "LOG_CORRUPT",
    `invalid parameters of a log on an external service: ${parameters.slice(0, 200)}`,
  );
}
