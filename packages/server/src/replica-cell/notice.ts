/** Tells a cell that another one has taken over from it, as soon as one of its nodes answers. */
import { type Clock, QuipuError } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { askCell, type ClientEnvironment } from "../api/endpoint.ts";

/** Shorter than a node needs to start. */
const pauseMs = 500;

export interface NoticeOptions {
  /** Id of the cell that was replaced. */
  readonly cell: string;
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

/** Rejects if no node of the cell has confirmed it. */
async function retire({
  cell,
  by,
  endpoints,
  environment,
}: Omit<NoticeOptions, "clock" | "log" | "onTold">): Promise<void> {
  try {
    await Promise.any(endpoints.map((endpoint) => askCell(endpoint, { type: "retire", cell, by }, environment)));
  } catch (cause) {
    const [first] = cause instanceof AggregateError ? (cause.errors as readonly unknown[]) : [cause];
    throw first instanceof QuipuError ? first : new QuipuError("CONNECTION_LOST", String(first), { cause });
  }
}

/** Tries until it is told. Returns what ends the attempts. */
export function keepTelling(options: NoticeOptions): () => void {
  const { clock, log, onTold, cell } = options;
  let isOver = false;
  const later = (): void => {
    cancel = clock.setTimer(pauseMs, () => {
      retire(options).then(
        () => {
          if (isOver) return;
          log.info({ cell }, "the cell from which this one took over knows it, and accepts no changes any more");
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
