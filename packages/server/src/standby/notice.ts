/** Tells the former primary cluster that its standby was promoted, as soon as one of its nodes answers. */
import { type Clock, QuipuError } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { askCluster, type ClientEnvironment } from "../api/endpoint.ts";

/** The pause between attempts. It is shorter than a node needs to start. */
const pauseMs = 500;

export interface NoticeOptions {
  /** The id of the former primary cluster. */
  readonly cluster: string;
  /** The id of the standby that was promoted. */
  readonly by: string | undefined;
  /** The HTTP addresses of the former primary cluster's nodes. */
  readonly endpoints: readonly string[];
  readonly environment: ClientEnvironment;
  readonly clock: Pick<Clock, "setTimer">;
  readonly log: Log;
  /** Called when the former primary cluster has confirmed that it no longer accepts changes. */
  readonly onTold: () => void;
}

/** Sends the notice to all nodes. Rejects if none of them confirms it. */
async function retire({
  cluster,
  by,
  endpoints,
  environment,
}: Omit<NoticeOptions, "clock" | "log" | "onTold">): Promise<void> {
  try {
    await Promise.any(endpoints.map((endpoint) => askCluster(endpoint, { type: "retire", cluster, by }, environment)));
  } catch (cause) {
    const [first] = cause instanceof AggregateError ? (cause.errors as readonly unknown[]) : [cause];
    throw first instanceof QuipuError ? first : new QuipuError("CONNECTION_LOST", String(first), { cause });
  }
}

/** Repeats the notice until a node confirms it. Returns a function that stops the attempts. */
export function keepTelling(options: NoticeOptions): () => void {
  const { clock, log, onTold, cluster } = options;
  let isOver = false;
  const later = (): void => {
    cancel = clock.setTimer(pauseMs, () => {
      retire(options).then(
        () => {
          if (isOver) return;
          log.info({ cluster }, "the cluster from which this one took over knows it, and accepts no changes any more");
          onTold();
        },
        () => {
          if (!isOver) later();
        },
      );
    });
  };
  let cancel = (): void => undefined;
  later();
  return () => {
    isOver = true;
    cancel();
  };
}
