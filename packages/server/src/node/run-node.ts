/** Runs `quipu start`: one durable node, until a signal ends it. */
import { setTimeout } from "node:timers/promises";
import { Evicted, MustRejoin } from "@quipu/cluster";
import { version } from "@quipu/core";
import type { NodePorts } from "@quipu/platform/ports/node-ports";
import { describeError, exitFailure } from "@quipu/platform/process/exit";
import { standardLines } from "@quipu/platform/process/line-output";
import { createLog, type Log } from "@quipu/platform/process/log";
import { type EndingSignal, handleSignals } from "@quipu/platform/process/signals";
import { loadConfiguration } from "../config/load.ts";
import { readConfigurationFile } from "../config/settings-file.ts";
import { temporaryDirectory } from "../runtime/temporary-directory.ts";
import { type NodeOptions, openNode, type QuipuServer } from "./node.ts";

/** A cancelled startup has nothing to save, but gets this much time to close its files and connections. */
const cancelledStartMsMax = 3_000;
/** The pause before a node rejoins its cluster, in case the cause remains. */
const rejoinPauseMs = 500;

/**
 * Starts a node. `flags` has the settings by name, and `config`, the path of a configuration file. `ports` is for tests
 * that inject faults.
 */
export async function runNode(flags: Readonly<Record<string, unknown>>, ports?: NodePorts): Promise<void> {
  const { config, ...settings } = flags;
  const file = typeof config === "string" ? await readConfigurationFile(config) : undefined;
  const loaded = loadConfiguration({ flags: settings, environment: process.env, file });
  const configuration = { ...loaded, dataDirectory: loaded.dataDirectory || temporaryDirectory() };
  // `quipu dev` opens this channel to its nodes. If it is killed, the channel closes and the node stops.
  process.once("disconnect", () => process.emit("SIGTERM"));
  // Do not let the channel keep the process alive: after a failed start, the parent would wait for its end forever.
  process.channel?.unref();
  await serve({ configuration, log: createLog(configuration.logLevel), ...(ports === undefined ? {} : { ports }) });
}

/** Resolves when the node serves, or its start was cancelled. A node in a datastore may be replaced by a new one later. */
async function serve(options: Pick<NodeOptions, "configuration" | "log" | "ports" | "wasEvicted">): Promise<void> {
  const { log } = options;
  const [abortion, ending] = [new AbortController(), new AbortController()];
  const { signal } = ending;
  abortion.signal.addEventListener("abort", () => ending.abort());
  const replace = async (error: MustRejoin): Promise<void> => {
    if (signal.aborted) return;
    ending.abort();
    log.warn({}, error.message);
    await opening.then((node) => node.close()).catch(() => undefined);
    await setTimeout(rejoinPauseMs);
    if (!abortion.signal.aborted) await serve({ ...options, wasEvicted: error instanceof Evicted });
  };
  const onFatal = (error: unknown): void => {
    if (error instanceof MustRejoin) replace(error).catch((failure: unknown) => endAtOnce(log, failure));
    else endAtOnce(log, error);
  };
  const opening = openNode({ ...options, onFatal, signal });
  stopOnSignals(opening, log, abortion);
  const node = await opening.catch(async (error: unknown) => {
    if (error instanceof MustRejoin) await replace(error);
    // A signal stopped the startup, for instance while the node waited for its cluster. The signal handler ends the
    // process.
    else if (!signal.aborted) throw error;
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
  log.fatal({ error: describeError(error) }, "stopping the node because of a fatal error");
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
    const isTimedOut = isOpen ? undefined : setTimeout(cancelledStartMsMax);
    const closed = opening.then(
      async (node) => {
        // Ctrl-C comes from a person who wants the process gone.
        if (signal === "SIGTERM") await node.giveNotice();
        await node.close();
      },
      () => undefined,
    );
    try {
      await (isTimedOut === undefined ? closed : Promise.race([closed, isTimedOut]));
    } catch (error) {
      endAtOnce(log, error);
    }
  };
  handleSignals({ end, log });
}
