/** External engines: loglets on a coordination service that the user already runs. One driver serves all services. */
import type { Clock, QuipuError, Random } from "@quipu/core";
import type { Loglet, LogletEngine } from "../../loglet.ts";
import { drawId } from "./batch.ts";
import { isUnreachable } from "./follower.ts";
import { ExternalLoglet } from "./loglet.ts";
import { claimPrefix } from "./owner.ts";
import type { ExternalFailpoint } from "./failpoint.ts";
import { backOffMs, Pauses } from "./pauses.ts";
import { parseParameters } from "./parameters.ts";
import type { ExternalService } from "./service.ts";
import { type ExternalEngineSettings, externalEngineSettings } from "./settings.ts";

export interface ExternalEngineOptions {
  /** The caller closes the service, after the loglets. */
  readonly service: ExternalService;
  readonly clock: Clock;
  /** Source of log names and batch ids: two nodes must not use the same seed. */
  readonly random: Random;
  /**
   * The owner of the logs, as readable text. The first owner that creates a log claims the service's prefix; other
   * owners are refused. If absent, ownership is not checked.
   */
  readonly owner?: string;
  readonly settings?: Partial<ExternalEngineSettings>;
  /**
   * Called when the service returns data that the driver did not write (LOG_CORRUPT). This node stops using that log.
   */
  readonly onDamage?: (error: QuipuError) => void;
  /** Tests only. */
  readonly failpoint?: ExternalFailpoint;
}

/** Loglets on `service`. Their parameters are JSON: `{"log": name}`. */
export function externalEngine(options: ExternalEngineOptions): LogletEngine<Loglet> {
  const { service, clock, random, failpoint } = options;
  const settings: ExternalEngineSettings = { ...externalEngineSettings, ...options.settings };
  /** The actions are idempotent, so an attempt without an answer is simply retried. */
  const untilReached = async <Result>(action: () => Promise<Result>): Promise<Result> => {
    const pauses = new Pauses(clock);
    const sinceMs = clock.monotonicMs();
    for (let failures = 1; ; failures++) {
      try {
        return await action();
      } catch (error) {
        if (!isUnreachable(error) || clock.monotonicMs() - sinceMs >= settings.deadlineMs) throw error;
        await pauses.pause(backOffMs(failures, settings.retryMs, settings.retryMsMax, random));
      }
    }
  };
  return {
    async prepare(): Promise<string> {
      const { owner } = options;
      if (owner !== undefined) await untilReached(() => claimPrefix(service, owner));
      const log = drawId(random);
      await untilReached(() => service.createLog(log));
      return JSON.stringify({ log });
    },
    async open(parameters: string): Promise<Loglet> {
      const name = parseParameters(parameters);
      const log = await untilReached(() => service.openLog(name));
      const head = await untilReached(() => log.head());
      return new ExternalLoglet({
        ...{ log, head, name, clock, random, settings, failpoint },
        engine: service.engine,
        describe: `${service.description}, log ${name}`,
        valueBytesMax: service.valueBytesMax,
        onDamage: options.onDamage ?? (() => undefined),
      });
    },
    async discard(parameters: string): Promise<void> {
      await untilReached(() => service.removeLog(parseParameters(parameters)));
    },
  };
}
