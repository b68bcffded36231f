/** Several servers of one service on this machine, which can be killed, paused and restarted one by one. */
import { cp, rename, rm } from "node:fs/promises";
import { type ProcessOptions, ServerProcess } from "@quipu/platform/process/server-process";
import type { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";

export interface MemberOptions extends ProcessOptions {
  /**
   * Resolves to true if the member is ready. `isWhole` means that all members were started together, so this one must
   * also have found the others.
   */
  readonly isReady: (isWhole: boolean) => Promise<boolean>;
  /**
   * Called if the member does not start with the data that a kill has left; `reason` contains what it printed. Returns
   * true if it has repaired the data: then the member is started once more.
   */
  readonly repair?: (reason: string) => boolean;
}

export interface ServiceOptions {
  readonly name: string;
  /** The client ports: one for each member that clients may use. */
  readonly ports: readonly number[];
  /** Default: `127.0.0.1:port`. */
  readonly endpoints?: readonly string[];
  /** Holds the members' data. */
  readonly directory: TemporaryDirectory;
  readonly members: readonly MemberOptions[];
  /** Default: SIGKILL. */
  readonly stopSignal?: NodeJS.Signals;
}

/** The timeout for the start of a member: enough for three JVMs on a busy machine. */
const startTimeoutMs = 90_000;

export class LocalService {
  readonly name: string;
  readonly ports: readonly number[];
  /** The addresses for clients. They stay the same after restarts. */
  readonly endpoints: readonly string[];
  readonly #options: ServiceOptions;
  readonly #running = new Map<number, ServerProcess>();

  private constructor(options: ServiceOptions) {
    this.name = options.name;
    this.ports = options.ports;
    this.endpoints = options.endpoints ?? options.ports.map((port) => `127.0.0.1:${port}`);
    this.#options = options;
  }

  /** Resolves when all members are ready. If one does not start, stops the others. */
  static async start(options: ServiceOptions): Promise<LocalService> {
    const service = new LocalService(options);
    try {
      await Promise.all(options.members.map((_, member) => service.#start(member, true)));
      return service;
    } catch (error) {
      await service.stop();
      throw error;
    }
  }

  /** Holds the members' data, until `stop`. */
  get directory(): string {
    return this.#options.directory.path;
  }

  /** Process ids of all running members. */
  pids(): readonly number[] {
    return [...this.#running.values()].map(({ pid }) => pid);
  }

  /** Kills a member with SIGKILL. Resolves when the process has ended. */
  async kill(member: number): Promise<void> {
    const server = this.#running.get(member);
    this.#running.delete(member);
    await server?.stop("SIGKILL");
  }

  /** Restarts a killed member with its data. Resolves when it answers, which may be before it has caught up. */
  async restart(member: number): Promise<void> {
    if (this.#running.get(member)?.isRunning === true) throw new Error(`${this.name}: member ${member} is running`);
    try {
      await this.#start(member, false);
    } catch (error) {
      const { repair } = this.#options.members[member] ?? {};
      if (repair?.((error as Error).message) !== true) throw error;
      await this.#start(member, false);
    }
  }

  /** Resumes paused members and restarts killed ones, so that a failed test does not disturb the next one. */
  async restore(): Promise<void> {
    await Promise.all(
      this.#options.members.map(async (_, member) => {
        this.resume(member);
        if (this.#running.get(member)?.isRunning !== true) await this.restart(member);
      }),
    );
  }

  /** Pauses a member with SIGSTOP until `resume`. It keeps its connections but does nothing. */
  pause(member: number): void {
    this.#running.get(member)?.signal("SIGSTOP");
  }

  resume(member: number): void {
    this.#running.get(member)?.signal("SIGCONT");
  }

  /** Runs `meanwhile`, and then puts the files of all members back to the state that they had before. */
  async goBackAfter(meanwhile: () => Promise<void>): Promise<void> {
    const copy = `${this.directory}-copy`;
    const whileDown = async (work: () => Promise<void>): Promise<void> => {
      await Promise.all(this.#options.members.map((_, member) => this.kill(member)));
      await work();
      await this.restore();
    };
    try {
      await whileDown(() => cp(this.directory, copy, { recursive: true }));
      await meanwhile();
      await whileDown(() => rm(this.directory, { recursive: true }).then(() => rename(copy, this.directory)));
    } finally {
      await rm(copy, { recursive: true, force: true });
    }
  }

  /** Ends all members and removes their data. */
  async stop(): Promise<void> {
    const { directory, stopSignal = "SIGKILL" } = this.#options;
    await Promise.all([...this.#running.values()].map((server) => server.stop(stopSignal)));
    this.#running.clear();
    directory.remove();
  }

  async #start(member: number, isWhole: boolean): Promise<void> {
    const options = this.#options.members[member];
    if (options === undefined) throw new Error(`${this.name} has no member ${member}`);
    const server = new ServerProcess(options);
    this.#running.set(member, server);
    await server.untilReady(() => options.isReady(isWhole), startTimeoutMs);
  }
}
