/**
 * Runs a Quipu server as a child process, which can be killed and restarted with its data. Local clusters, demos,
 * benchmarks and tests use it.
 */
import path from "node:path";
import { type Exit, freePort, ServerProcess } from "@quipu/processes";
import { quipuCommand } from "quipudb/quipu-command";

export interface ChildServerOptions {
  readonly dataDirectory: string;
  /** The RESP port. Each port defaults to a free one. */
  readonly respPort?: number;
  readonly httpPort?: number;
  readonly clusterPort?: number;
  /** A program to run instead of the `quipu` command, for fault tests. */
  readonly program?: readonly [string, ...(readonly string[])];
  /** The time limit for becoming ready. A node of a cluster is ready only with a majority. */
  readonly startTimeoutMs?: number;
  /** Further arguments of `quipu start`. */
  readonly extraArguments?: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
}

/**
 * The default start timeout. It is longer than any start with a test's data, but keeps a hung server from hanging the
 * test.
 */
const startTimeoutMsDefault = 30_000;

/** Matches the first line that `quipu start` prints on standard output. */
const readyPattern = /^quipu \S+ is ready: RESP \S+:(\d+), HTTP \S+:(\d+)/m;

export class ChildServer {
  readonly #options: ChildServerOptions;
  #process: ServerProcess | undefined;
  #respPort = 0;
  #httpPort = 0;
  #clusterPort = 0;

  private constructor(options: ChildServerOptions) {
    this.#options = options;
  }

  static async start(options: ChildServerOptions): Promise<ChildServer> {
    const server = await ChildServer.prepare(options);
    await server.restart();
    return server;
  }

  /** Chooses the ports without starting the process. {@link restart} starts it. */
  static async prepare(options: ChildServerOptions): Promise<ChildServer> {
    const server = new ChildServer(options);
    // Fix the ports now, so that clients find the server again after a restart.
    server.#respPort = options.respPort ?? (await freePort());
    server.#httpPort = options.httpPort ?? (await freePort());
    server.#clusterPort = options.clusterPort ?? (await freePort());
    return server;
  }

  get respPort(): number {
    return this.#respPort;
  }

  /** The port for Redis Cluster clients. */
  get clusterPort(): number {
    return this.#clusterPort;
  }

  get httpUrl(): string {
    return `http://127.0.0.1:${this.#httpPort}`;
  }

  get url(): string {
    return `quipu://127.0.0.1:${this.#respPort}`;
  }

  get pid(): number | undefined {
    return this.#process?.pid;
  }

  get isRunning(): boolean {
    return this.#process?.isRunning ?? false;
  }

  /** Resolves when the current process has ended, for whatever reason. */
  get exited(): Promise<Exit> {
    return this.#started().exited;
  }

  /** Starts a process with the same data and ports; resolves when it accepts requests. */
  async restart(): Promise<void> {
    const { dataDirectory, extraArguments = [], environment = {}, program = [quipuCommand] } = this.#options;
    const ports = [
      ...["--resp-port", String(this.#respPort), "--http-port", String(this.#httpPort)],
      ...["--cluster-port", String(this.#clusterPort)],
    ];
    const [command, ...before] = program;
    const server = new ServerProcess({
      name: "quipu start",
      program: command,
      arguments: [...before, "start", "--data", path.resolve(dataDirectory), ...ports, ...extraArguments],
      environment,
      hasChannel: true,
    });
    this.#process = server;
    const timeoutMs = this.#options.startTimeoutMs ?? startTimeoutMsDefault;
    await server.untilReady(() => readyPattern.test(server.stdout), timeoutMs);
  }

  /** Ends the process with `signal`, and waits for its end. */
  stop(signal: "SIGKILL" | "SIGTERM" | "SIGINT"): Promise<Exit> {
    return this.#started().stop(signal);
  }

  /** Sends a signal such as SIGSTOP or SIGCONT, without waiting. */
  signal(signal: NodeJS.Signals): void {
    this.#process?.signal(signal);
  }

  /** Sends a command to a test's {@link ChildServerOptions.program}; resolves when it has answered. */
  tell(command: object): Promise<void> {
    return this.#started().tell(command);
  }

  /** Kills the process without waiting, so that a signal handler can use it to clean up. */
  killNow(): void {
    this.#process?.signal("SIGKILL");
  }

  #started(): ServerProcess {
    if (this.#process === undefined) throw new Error("the server was never started");
    return this.#process;
  }
}
