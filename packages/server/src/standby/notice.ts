/** Tells a cluster that another one has taken over from it, as soon as one of its nodes answers. */
import { type Clock, QuipuError } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { askCluster, type ClientEnvironment } from "../api/endpoint.ts";

/** Shorter than a node needs to start. */
const pauseMs = 500;

export interface NoticeOptions {
  /** Id of the cluster that was replaced. */
  readonly cluster: string;
  /** Id of the replica that has replaced it. */
  readonly by: string | undefined;
  /** HTTP addresses of its nodes. */
  readonly endpoints: readonly string[];
  readonly environment: ClientEnvironment;
  readonly clock: Pick<Clock, "setTimer">;
  readonly log: Log;
  /** It knows, and accepts no changes any more. */
  readonly onTold: () => void;
}

/** Rejects if no node of the cluster has confirmed it. */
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

/** Tries until it is told. Returns what ends the attempts. */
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
