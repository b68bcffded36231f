/** Quipu inside an application: a durable node in this process, with the SDK's interface and without open ports. */
import { DirectoryWatch } from "@quipu/platform/data-directory/directory-watch";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import { Closers } from "@quipu/platform/process/closers";
import { type Log, silentLog } from "@quipu/platform/process/log";
import { type Client, type ClientOptions, connect, type ConnectSocket } from "quipudb-client";
import { InProcessSocket } from "../clients/in-process-socket.ts";
import { shareClients } from "../clients/shared-clients.ts";
import { openClusterRuntime } from "../cluster/cluster-runtime.ts";
import { loggingMonitor } from "../cluster/node-warnings.ts";
import { loadConfiguration } from "../config/load.ts";
import { startFailure } from "../node/node.ts";
import { embeddedRespServer } from "../resp/resp-server.ts";
import { keepRules } from "../rules/keep-rules.ts";
import { Users } from "../users/users.ts";
import { version } from "../version.ts";

export interface OpenOptions extends Pick<ClientOptions, "requestTimeoutMs" | "operationsOpenMax" | "sessions"> {
  /** The data directory; created if needed. Only one process can use it at a time. */
  readonly data: string;
  /** The destination of log messages. By default, nothing is logged. */
  readonly log?: Log;
  /**
   * Called if the disk fails or an invariant is broken. The counters in memory and on disk may differ then, so the node
   * saves nothing more, and all calls fail. End this process and open the directory in a new one. Default: throws the
   * error as an uncaught exception.
   */
  readonly onFailure?: (error: unknown) => void;
}

/**
 * Opens a node. Resolves when the state is loaded. A call to the returned client resolves when its change is on disk.
 * The client's `close()` waits for calls in progress, writes a checkpoint and releases the directory. It rejects with
 * DATA_DIRECTORY_LOST if acknowledged changes are on no disk.
 *
 * @throws {QuipuError} DATA_DIRECTORY_IN_USE, DATA_DIRECTORY_UNUSABLE, LOG_CORRUPT, STORE_CORRUPT
 */
export async function open({ data, log = silentLog, onFailure, ...options }: OpenOptions): Promise<Client> {
  const closers = new Closers();
  try {
    const configuration = loadConfiguration({ flags: { data }, environment: {} });
    const ports = nodePorts(() => undefined);
    const { clock } = ports;
    const fail = onFailure ?? throwLater;
    /** Rejects the calls in progress. The node itself is not closed, because a broken node must save nothing. */
    const calls: { end?: () => Promise<void> } = {};
    const onFatal = (error: unknown): void => {
      void calls.end?.();
      fail(error);
    };
    const monitor = loggingMonitor(clock, log);
    const watch = new DirectoryWatch(clock, log, monitor);
    const core = await openClusterRuntime({ configuration, log, ports, onFatal, closers, watch, monitor });
    await core.serving;
    const server = embeddedRespServer({
      replica: core.handler,
      users: new Users([]),
      clock,
      random: new CryptoRandom(),
      bind: "",
      port: 0,
      options: { version, clients: shareClients(configuration, log, clock) },
      log,
    });
    closers.add("the rules", keepRules({ replica: core.handler, clock }, monitor));
    closers.add("the connections of this process", () => server.close());
    const connectSocket: ConnectSocket = (_endpoint, events) => {
      const socket = new InProcessSocket(events);
      queueMicrotask(() => {
        server.accept(socket);
        events.opened();
      });
      return socket.client;
    };
    const client = await connect("quipu://in-process:1", { ...options, discover: false, ports: { connectSocket } });
    const end = client.close.bind(client);
    calls.end = end;
    client.close = async (): Promise<void> => {
      await end();
      await closers.closeAll();
      if (watch.lost !== undefined) throw watch.lost;
    };
    return client;
  } catch (error) {
    await closers.closeAll().catch(() => undefined);
    throw startFailure(error);
  }
}

function throwLater(error: unknown): void {
  setImmediate(() => {
    throw error;
  });
}
