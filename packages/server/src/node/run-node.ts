/** Runs `quipu start`: one durable node, until a signal ends it. */
import { version } from "@quipu/core";
import type { NodePorts } from "@quipu/platform/ports/node-ports";
import { describeError, exitFailure } from "@quipu/platform/process/exit";
import { standardLines } from "@quipu/platform/process/line-output";
import { createLog, type Log } from "@quipu/platform/process/log";
import { type EndingSignal, handleSignals } from "@quipu/platform/process/signals";
import { loadConfiguration, readConfigurationFile } from "../config/load.ts";
import { openNode, type QuipuServer } from "./node.ts";

/** A cancelled startup has nothing to save, but gets this much time to close its files and connections. */
const cancelledStartMsMax = 3_000;

/**
 * Starts a node. `flags` has the settings by name, and `config`, the path of a configuration file. `ports` is for tests
 * that inject faults.
 */
export async function runNode(flags: Readonly<Record<string, unknown>>, ports?: NodePorts): Promise<void> {
  const { config, ...settings } = flags;
  const file = typeof config === "string" ? await readConfigurationFile(config) : undefined;
  const configuration = loadConfiguration({ flags: settings, environment: process.env, file });
  const log = createLog(configuration.logLevel);
  const abortion = new AbortController();
  const { signal } = abortion;
  const opening = openNode({
    configuration,
    log,
    onFatal: (error) => endAtOnce(log, error),
    signal,
    ...(ports === undefined ? {} : { ports }),
  });
  stopOnSignals(opening, log, abortion);
  const node = await opening.catch((error: unknown) => {
    // A signal stopped the startup, for instance while the node waited for its cluster. The signal handler ends the
    // process.
    if (signal.aborted) return undefined;
    throw error;
  });
  if (node === undefined) return;
  const { resp, http, cluster } = node.endpoints;
  standardLines(1).write(
    `quipu ${version} is ready: RESP ${resp.host}:${resp.port}, HTTP ${http.host}:${http.port}, ` +
      `cluster RESP ${cluster.host}:${cluster.port}, data ${node.dataDirectory}\n`,
  );
}

/**
 * Called after a failed fsync or a broken invariant. The state in memory may differ from the state on disk, so nothing
 * is saved.
 */
function endAtOnce(log: Log, error: unknown): void {
  log.fatal({ error: describeError(error) }, "the node stops because of a fatal error");
  standardLines(2).writeLast(`${describeError(error)}\n`);
  process.exit(exitFailure);
}

function stopOnSignals(opening: Promise<QuipuServer>, log: Log, abortion: AbortController): void {
  let isOpen = false;
  opening.then(
    () => (isOpen = true),
    () => undefined,
  );
  const end = async (signal: EndingSignal): Promise<void> => {
    log.info({ signal }, "stopping");
    abortion.abort();
    const isTimedOut = isOpen ? undefined : new Promise((resolve) => setTimeout(resolve, cancelledStartMsMax));
    const closed = opening.then(
      (node) => node.close(),
      () => undefined,
    );
    try {
      await (isTimedOut === undefined ? closed : Promise.race([closed, isTimedOut]));
    } catch (error) {
      endAtOnce(log, error);
    }
  };
  handleSignals({ end, log });
  // `quipu dev` opens this channel to its nodes. If it is killed, the channel closes and the node stops.
  process.once("disconnect", () => process.emit("SIGTERM"));
  // Do not let the channel keep the process alive: after a failed start, the parent would wait for its end forever.
  process.channel?.unref();
}
