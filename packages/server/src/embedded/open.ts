/** Quipu inside an application: a node in this process, on disk or in memory, with the SDK's client and without open ports. */
import { setImmediate } from "node:timers";
import { checkOptions, type Clock, type OptionNames, QuipuError as NodeError, version } from "@quipu/core";
import { DirectoryWatch } from "@quipu/platform/data-directory/directory-watch";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import { Closers } from "@quipu/platform/process/closers";
import { type Log, silentLog } from "@quipu/platform/process/log";
import { ShardMap } from "@quipu/routing";
import { KeyEvents, WriteGate } from "@quipu/shard";
import { requestStepsRange } from "@quipu/state";
import { type Client, type ClientOptions, connect, QuipuError } from "quipudb-client";
import type { ConnectSocket } from "quipudb-client/internal";
import { openClusterRuntime } from "../cluster/cluster-runtime.ts";
import { loggingMonitor } from "../cluster/node-warnings.ts";
import { loadConfiguration } from "../config/load.ts";
import { startFailure } from "../node/node.ts";
import { RespServer } from "../resp/resp-server.ts";
import { keepRules } from "../rules/keep-rules.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import { Users } from "../users/users.ts";
import { DirectSocket } from "./direct-socket.ts";
import { decidingOn, memoryReplica } from "./memory-replica.ts";
import { checkedTimeMs, TestTime } from "./test-time.ts";

export interface OpenOptions extends Pick<ClientOptions, "requestTimeoutMs" | "maxPendingOperations" | "sessions"> {
  /** The data directory; created if needed. Only one process can use it at a time. */
  readonly data: string;
  /**
   * Whether the machine's clock is trusted at once. By default it is, unless it is more than 35 days ahead of the data:
   * then `open()` rejects with INVALID_CONFIGURATION. If false, a clock that is far ahead of the data is trusted only after
   * a minute, as by a server, and calls whose result depends on it reject with OVERLOADED until then.
   */
  readonly trustClock?: boolean;
  /**
   * Finishes an upgrade: the directory starts using this version's formats and commands, and older versions can no
   * longer open it. Default: false, so you can still roll your application back. A new directory needs no upgrade.
   */
  readonly finishUpgrade?: boolean;
  /** The steps that one request may take, as the server's setting `request-steps`. Default: 2,000,000. */
  readonly requestSteps?: number;
  /** The destination of log messages. By default, nothing is logged. */
  readonly log?: Log;
  /**
   * Called if the disk fails or an invariant is broken. The counters in memory and on disk may differ then, so the node
   * saves nothing more, and all calls fail. End this process and open the directory in a new one. Default: throws the
   * error as an uncaught exception.
   */
  readonly onFailure?: (error: unknown) => void;
}

export interface MemoryOptions extends Omit<OpenOptions, "data" | "trustClock" | "finishUpgrade"> {
  readonly memory: true;
  /** The time at which the clock stands at first, as `new Date()` takes it. Default: `Date.now()`. */
  readonly now?: Date | number | string;
}

const openOptions: OptionNames<OpenOptions & MemoryOptions> = {
  data: true,
  trustClock: true,
  finishUpgrade: true,
  requestSteps: true,
  log: true,
  onFailure: true,
  memory: true,
  now: true,
  requestTimeoutMs: true,
  maxPendingOperations: true,
  sessions: true,
};

/** The clock of a node in memory. It stands still until you move it. */
export interface TestClock {
  /** Returns the time, in milliseconds since the Unix epoch. */
  now(): number;
  /**
   * Moves the time forward by `ms` milliseconds, after the calls in progress. Resolves when everything that was due has
   * ended, such as holds, windows and expiring keys. Locks are not renewed during a move. Passes report their usage before
   * it, and are renewed after it unless it has taken them past their `idleMs`.
   * @throws QuipuError INVALID_ARGUMENT (not a time, or an earlier one), CONNECTION_LOST (the client is closed)
   */
  advance(ms: number): Promise<void>;
  /** Like {@link TestClock.advance}, to a time as `new Date()` takes it. */
  advanceTo(time: Date | number | string): Promise<void>;
}

/** The client of a node in memory. */
export type TestClient = Client & { readonly clock: TestClock };

/**
 * Opens an empty node in memory, for a test. Its time moves only with `clock.advance()`. It keeps every change in
 * memory until `close()`, and nothing after that.
 *
 * @throws {QuipuError} INVALID_ARGUMENT (`now` is not a time)
 */
export function open(options: MemoryOptions): Promise<TestClient>;
/**
 * Opens a node. Resolves when the state is loaded. A call to the returned client resolves when its change is on disk.
 * The client's `close()` writes a checkpoint and releases the directory; await your calls before it. It rejects with
 * DATA_DIRECTORY_LOST if acknowledged changes are on no disk.
 *
 * @throws {QuipuError} DATA_DIRECTORY_IN_USE, DATA_DIRECTORY_UNUSABLE, LOG_CORRUPT, STORE_CORRUPT, VERSION_TOO_OLD,
 * VERSION_TOO_NEW, INVALID_CONFIGURATION (see `trustClock`)
 */
export function open(options: OpenOptions): Promise<Client>;
export async function open(given: Partial<OpenOptions & MemoryOptions> = {}): Promise<Client> {
  try {
    checkOptions(given, openOptions, "INVALID_CONFIGURATION");
  } catch (error) {
    throw clientError(error);
  }
  const {
    data,
    memory,
    now,
    trustClock,
    finishUpgrade = false,
    requestSteps,
    log = silentLog,
    onFailure = throwLater,
    ...options
  } = given;
  if (memory === true ? data !== undefined : data === undefined || now !== undefined) {
    throw new QuipuError("INVALID_CONFIGURATION", "open() takes either { data: directory } or { memory: true, now }");
  }
  const closers = new Closers();
  /** Rejects the calls in progress. The node itself is not closed, because a broken node must save nothing. */
  let endCalls: Client["close"] | undefined;
  const onFatal = (error: unknown): void => {
    endCalls?.({ signal: AbortSignal.abort() }).catch(() => undefined);
    onFailure(clientError(error));
  };
  try {
    const setup = { log, closers, onFatal, gate: gateWith(requestSteps) };
    const node = await (data === undefined
      ? openInMemory(now ?? Date.now(), setup)
      : openOnDisk(data, { trustClock, finishUpgrade }, setup));
    const ports = { connectSocket: serve(node, setup), clock: node.clock };
    const client = await connect("quipu://in-process:1", { ...options, discover: false, ports });
    endCalls = client.close.bind(client);
    client.close = async (closeOptions): Promise<void> => {
      try {
        await endCalls?.(closeOptions);
      } finally {
        await closers.closeAll();
      }
      if (node.watch?.lost !== undefined) throw clientError(node.watch.lost);
    };
    return node.testClock === undefined ? client : Object.assign(client, { clock: node.testClock(client) });
  } catch (error) {
    await closers.closeAll().catch(() => undefined);
    throw clientError(startFailure(error));
  }
}

interface Setup {
  readonly log: Log;
  readonly closers: Closers;
  readonly onFatal: (error: unknown) => void;
  readonly gate: WriteGate;
}

function gateWith(stepsMax: number | undefined): WriteGate {
  const { min, max } = requestStepsRange;
  if (stepsMax !== undefined && !(Number.isInteger(stepsMax) && stepsMax >= min && stepsMax <= max))
    throw new NodeError(
      "INVALID_CONFIGURATION",
      `requestSteps must be an integer from ${min} to ${max}, not ${stepsMax}`,
    );
  return new WriteGate({ stepsMax: () => stepsMax });
}

interface EmbeddedNode {
  readonly runtime: Pick<NodeRuntime, "handler" | "watched">;
  readonly clock: Clock;
  readonly watch?: DirectoryWatch;
  readonly testClock?: (client: Client) => TestClock;
}

/** The longest time between two runs that needs no confirmation. It covers a monthly job. */
const trustedGapDays = 35;
const dayMs = 86_400_000;

/** Nothing has expired yet: log time continues from the last stop until the clock is trusted. */
function refuseDoubtfulClock(runtime: NodeRuntime): void {
  const days = Math.max(...runtime.status().shards.map(({ clockAheadMs }) => clockAheadMs)) / dayMs;
  if (days < 1) return;
  throw new NodeError(
    "INVALID_CONFIGURATION",
    `this machine's clock is ${Math.floor(days)} days ahead of the data, and all that is due by then would expire. Correct the clock, or if it is right, open with trustClock: true`,
  );
}

async function openOnDisk(
  data: string,
  { trustClock, finishUpgrade }: { readonly trustClock: boolean | undefined; readonly finishUpgrade: boolean },
  setup: Setup,
): Promise<EmbeddedNode> {
  const configuration = { ...loadConfiguration({ flags: { data }, environment: {} }), trustClock: trustClock === true };
  const clockTrustedAheadMs = trustClock === undefined ? trustedGapDays * dayMs : 0;
  const ports = nodePorts(() => undefined);
  const { clock } = ports;
  const monitor = loggingMonitor(clock, setup.log);
  const watch = new DirectoryWatch(clock, setup.log, monitor);
  const runtime = await openClusterRuntime({ ...setup, configuration, ports, watch, monitor, clockTrustedAheadMs });
  await runtime.serving;
  if (trustClock === undefined) refuseDoubtfulClock(runtime);
  if (finishUpgrade === true) await runtime.operate({ type: "upgrade", isFinish: true });
  return { runtime, clock, watch };
}

async function openInMemory(start: Date | number | string, { closers, onFatal, gate }: Setup): Promise<EmbeddedNode> {
  // A log time of 0 means that a log has no time yet.
  const clock = new TestTime(checkedTimeMs(start, 1));
  const now = (): number => clock.wallMs();
  const replica = await memoryReplica(clock, {
    gate,
    timeSource: { monotonicMs: now, wallMs: now },
    // There are no checkpoints to wait for, and a wait for a lock must not look like a stalled log.
    limits: { dirtyEntriesMax: Infinity, requestDeadlineMs: Infinity },
    onFatal: (error) => {
      clock.isClosed = true;
      onFatal(error);
    },
  });
  const handler = decidingOn(replica, clock);
  closers.add("the replica", () => {
    clock.isClosed = true;
    void handler.close();
    replica.close();
  });
  const testClock = (client: Client): TestClock => {
    const move = (target: () => Date | number | string): Promise<void> =>
      clock.move(replica, target, () => client.reportPasses());
    return { now, advance: (ms) => move(() => now() + ms), advanceTo: (time) => move(() => time) };
  };
  const watched = { map: ShardMap.even(1), machineOf: () => replica.machine };
  return { runtime: { handler, watched }, clock, testClock };
}

/** Starts a RESP server without a port. Returns the function that connects to it. */
function serve({ runtime, clock }: EmbeddedNode, { log, closers }: Setup): ConnectSocket {
  const server = new RespServer({
    replica: runtime.handler,
    users: new Users([]),
    clock,
    random: new CryptoRandom(),
    bind: "",
    port: 0,
    options: { version, events: new KeyEvents({ shards: () => runtime.watched, clock }) },
    log,
  });
  closers.add("the rules", keepRules({ replica: runtime.handler, clock }, loggingMonitor(clock, log)));
  closers.add("the in-process connections", () => server.close());
  return (_endpoint, events) => {
    const socket = new DirectSocket(events);
    void Promise.resolve().then(() => {
      server.accept(socket);
      events.opened();
    });
    return socket.client;
  };
}

/** Converts an error of the node. In the npm packages, the node and the SDK each have their own copy of the class. */
function clientError(error: unknown): unknown {
  if (!(error instanceof NodeError)) return error;
  return new QuipuError(error.code, error.message, { outcome: error.outcome, cause: error.cause });
}

function throwLater(error: unknown): void {
  setImmediate(() => {
    throw error;
  });
}
