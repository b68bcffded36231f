/**
 * Starts Debian's PostgreSQL on this machine: a single server, or a primary with a replica that must have each commit
 * on its disk. Also starts PgBouncer, which shares a few server connections among many clients.
 */
import { execFile } from "node:child_process";
import { existsSync, readdirSync, realpathSync } from "node:fs";
import { chown, cp, readFile, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { freePort, freePorts } from "@quipu/platform/process/free-port";
import { findProgram, ServerProcess } from "@quipu/platform/process/server-process";
import { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";

export interface PostgresOptions {
  /** Default: false. */
  readonly hasReplica?: boolean;
  /** The primary does not wait for the replica. */
  readonly isAsynchronous?: boolean;
  /** The certificate and key as PEM texts. If set, the servers accept TLS. */
  readonly tls?: { readonly certificate: string; readonly key: string };
  /** Lines of `pg_hba.conf` that apply before all others, which let everyone in. */
  readonly access?: readonly string[];
  /** Additional settings, for example `max_prepared_transactions=2`. */
  readonly settings?: readonly string[];
  /** Gives the servers a file system of this size, in memory. See {@link smallDiskMissing}. */
  readonly diskMebibytes?: number;
}

export interface Postgres {
  readonly name: string;
  /** Only the port of the primary. The user is `postgres`, without a password. */
  readonly ports: readonly number[];
  /** `postgres://...` of the primary, then of the replica. */
  readonly endpoints: readonly string[];
  pids(): readonly number[];
  /**
   * Ends the primary (0) or the replica (1) as a crash does: it writes nothing more, and recovers when it starts again.
   */
  kill(member: number): Promise<void>;
  restart(member: number): Promise<void>;
  /** Promotes the replica, so that it accepts writes. */
  promote(): Promise<void>;
  /** Runs `meanwhile`, and then puts the primary back to the state that it had before, as a restored backup does. */
  goBackAfter(meanwhile: () => Promise<void>): Promise<void>;
  /** Takes all free space of the file system of `diskMebibytes`. Resolves to a function that gives it back. */
  fillDisk(): Promise<() => Promise<void>>;
  /** Ends every process and removes the data. */
  stop(): Promise<void>;
}

export interface PgBouncer {
  readonly port: number;
  stop(): Promise<void>;
}

const programs = findPrograms();
const run = promisify(execFile);
const startTimeoutMs = 60_000;

/** Debian has the programs of each version in a directory of its own. Other systems have them in PATH. */
function findPrograms(): string {
  const debian = "/usr/lib/postgresql";
  const versions = existsSync(debian)
    ? readdirSync(debian).toSorted((left, right) => Number(right) - Number(left))
    : [];
  const candidates = [...versions.map((version) => join(debian, version, "bin", "initdb")), "initdb"];
  const initdb = candidates.map((each) => findProgram(each)).find((each) => each !== undefined);
  return initdb === undefined ? debian : dirname(realpathSync(initdb));
}

/** A reason to skip a test; undefined if PostgreSQL is installed. */
export function postgresMissing(): string | undefined {
  return findProgram(join(programs, "postgres")) === undefined ? "PostgreSQL is not installed" : undefined;
}

const pgBouncer = "/usr/sbin/pgbouncer";

/** A reason to skip a test; undefined if PgBouncer is installed. */
export function pgBouncerMissing(): string | undefined {
  return findProgram(pgBouncer) === undefined ? "PgBouncer is not installed" : undefined;
}

const ownMounts = ["/usr/bin/unshare", "--map-root-user", "--mount"];

/** A reason to skip a test; undefined if the user of PostgreSQL may mount a file system. */
export async function smallDiskMissing(): Promise<string | undefined> {
  const [program, ...rest] = [...(await findOwner()).prefix, ...ownMounts, "true"];
  return await run(program, rest).then(
    () => undefined,
    () => "user namespaces are not allowed",
  );
}

/** The system user that runs the servers and owns their files. */
interface Owner {
  readonly prefix: readonly string[];
  readonly user: number;
  readonly group: number;
}

/** PostgreSQL and PgBouncer refuse to run as root, so root starts them as the user `postgres`. */
async function findOwner(): Promise<Owner> {
  const [user, group] = [process.getuid?.() ?? 0, process.getgid?.() ?? 0];
  if (user !== 0) return { prefix: [], user, group };
  const ids = await Promise.all(["-u", "-g"].map(async (flag) => Number((await run("id", [flag, "postgres"])).stdout)));
  return {
    // Changing the user clears the parent-death signal, so it is set again. SIGINT means a fast shutdown.
    prefix: ["/usr/bin/setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=INT"],
    user: ids[0] ?? 0,
    group: ids[1] ?? 0,
  };
}

export async function startPostgres(options: PostgresOptions = {}): Promise<Postgres> {
  const servers = new Servers(options, await findOwner(), await freePorts(2));
  try {
    await servers.create();
    return servers;
  } catch (error) {
    await servers.stop();
    throw error;
  }
}

class Servers implements Postgres {
  readonly name: string;
  readonly ports: readonly number[];
  readonly endpoints: readonly string[];
  readonly #options: PostgresOptions;
  readonly #owner: Owner;
  readonly #ports: readonly number[];
  readonly #directory = new TemporaryDirectory("postgres");
  readonly #running: Map<number, ServerProcess> = new Map();
  /** The process that alone has the small file system mounted, so that it is gone with that process. */
  #mounter: ServerProcess | undefined;

  constructor(options: PostgresOptions, owner: Owner, ports: readonly number[]) {
    const { hasReplica = false } = options;
    this.#options = options;
    this.#owner = owner;
    this.#ports = ports;
    this.name = hasReplica ? "PostgreSQL + synchronous replica" : "PostgreSQL";
    this.ports = ports.slice(0, 1);
    this.endpoints = ports.slice(0, hasReplica ? 2 : 1).map((port) => `postgres://postgres@127.0.0.1:${port}/postgres`);
  }

  async create(): Promise<void> {
    await chown(this.#directory.path, this.#owner.user, this.#owner.group);
    if (this.#options.diskMebibytes !== undefined) await this.#mount(this.#options.diskMebibytes);
    const [primary, replica] = [this.#dataOf(0), this.#dataOf(1)];
    await this.#run("initdb", ["-D", primary, "-U", "postgres", "-A", "trust", "--no-sync"]);
    await this.#configure(primary);
    await this.restart(0);
    if (this.#options.hasReplica !== true) return;
    const source = ["-h", "127.0.0.1", "-p", String(this.#ports[0]), "-U", "postgres"];
    await this.#run("pg_basebackup", [...source, "-D", replica, "-R", "-X", "stream", "-c", "fast"]);
    await this.restart(1);
  }

  pids(): readonly number[] {
    return [...this.#running.values()].map((server) => server.pid);
  }

  async kill(member: number): Promise<void> {
    // An immediate shutdown. After SIGKILL, the shared memory would remain for a while and prevent the next start.
    await this.#running.get(member)?.stop("SIGQUIT");
    this.#running.delete(member);
  }

  async restart(member: number): Promise<void> {
    const { hasReplica, isAsynchronous, tls } = this.#options;
    const waits = member === 0 && hasReplica === true && isAsynchronous !== true;
    const port = String(this.#ports[member]);
    const settings = [
      `port=${port}`,
      "listen_addresses=127.0.0.1",
      `unix_socket_directories=${this.#directory.path}`,
      ...(waits ? ["synchronous_commit=on", "synchronous_standby_names=*"] : []),
      ...(tls === undefined ? [] : ["ssl=on"]),
      ...(this.#options.settings ?? []),
    ];
    const words = ["-D", this.#dataOf(member), ...settings.flatMap((setting) => ["-c", setting])];
    const [program = "", ...rest] = [...this.#owner.prefix, join(programs, "postgres"), ...words];
    const server = new ServerProcess({ name: `PostgreSQL ${member + 1}`, program, arguments: rest });
    this.#running.set(member, server);
    await server.untilReady(async () => {
      await run(join(programs, "pg_isready"), ["-q", "-h", "127.0.0.1", "-p", port]);
      return true;
    }, startTimeoutMs);
  }

  async promote(): Promise<void> {
    await this.#run("pg_ctl", ["promote", "-D", this.#dataOf(1)]);
  }

  async goBackAfter(meanwhile: () => Promise<void>): Promise<void> {
    const [data, copy] = [this.#dataOf(0), join(this.#directory.path, "copy")];
    await this.kill(0);
    await cp(data, copy, { recursive: true, preserveTimestamps: true });
    await this.restart(0);
    await meanwhile();
    await this.kill(0);
    await rm(data, { recursive: true });
    await cp(copy, data, { recursive: true, preserveTimestamps: true });
    await run("chown", ["-R", `${this.#owner.user}:${this.#owner.group}`, data]);
    await this.restart(0);
  }

  async fillDisk(): Promise<() => Promise<void>> {
    const filler = join(this.#disk, "filler");
    const command = `head -c ${this.#options.diskMebibytes}M /dev/zero >"$0" || true`;
    const [program, ...rest] = [...this.#owner.prefix, "/bin/sh", "-c", command, filler];
    await run(program, rest);
    return () => rm(filler);
  }

  async stop(): Promise<void> {
    // Not SIGKILL, which would leave its shared memory.
    await Promise.all([...this.#running.values()].map((server) => server.stop("SIGQUIT")));
    await this.#mounter?.stop("SIGKILL");
    this.#directory.remove();
  }

  async #mount(mebibytes: number): Promise<void> {
    const script = `mount -t tmpfs -o size=${mebibytes}m tmpfs "$0" && echo mounted && exec sleep infinity`;
    const [program, ...rest] = [...this.#owner.prefix, ...ownMounts, "/bin/sh", "-c", script];
    const mounter = new ServerProcess({ name: "mount", program, arguments: [...rest, this.#directory.path] });
    this.#mounter = mounter;
    await mounter.untilReady(() => mounter.stdout !== "", startTimeoutMs);
  }

  get #disk(): string {
    return join(this.#mounter === undefined ? "" : `/proc/${this.#mounter.pid}/root`, this.#directory.path);
  }

  async #configure(data: string): Promise<void> {
    const { tls, access = [] } = this.#options;
    const rules = join(data, "pg_hba.conf");
    await writeFile(rules, [...access, await readFile(rules, "utf8")].join("\n"));
    if (tls === undefined) return;
    for (const [name, text] of [
      ["server.crt", tls.certificate],
      ["server.key", tls.key],
    ] as const) {
      await writeFile(join(data, name), text, { mode: 0o600 });
      await this.#give(join(data, name));
    }
  }

  async #give(path: string): Promise<void> {
    await chown(path, this.#owner.user, this.#owner.group);
  }

  async #run(name: string, words: readonly string[]): Promise<void> {
    const [program = "", ...rest] = [...this.#owner.prefix, join(programs, name), ...words];
    await run(program, rest);
  }

  #dataOf(member: number): string {
    return join(this.#disk, member === 0 ? "primary" : "replica");
  }
}

/**
 * Starts PgBouncer in transaction mode, with two connections for all clients. Consecutive statements of a client can
 * therefore run in different sessions.
 */
export async function startPgBouncer(postgresPort: number): Promise<PgBouncer> {
  const owner = await findOwner();
  const directory = new TemporaryDirectory("pgbouncer");
  const port = await freePort();
  const file = join(directory.path, "pgbouncer.ini");
  const settings = [
    "[databases]",
    `* = host=127.0.0.1 port=${postgresPort} user=postgres`,
    "[pgbouncer]",
    "listen_addr = 127.0.0.1",
    `listen_port = ${port}`,
    "unix_socket_dir =",
    "auth_type = any",
    "pool_mode = transaction",
    "default_pool_size = 2",
  ];
  await writeFile(file, `${settings.join("\n")}\n`);
  await chown(directory.path, owner.user, owner.group);
  const [program, ...rest] = [...owner.prefix, pgBouncer, file];
  const server = new ServerProcess({ name: "PgBouncer", program, arguments: rest });
  const stop = async (): Promise<void> => {
    await server.stop("SIGKILL");
    directory.remove();
  };
  try {
    await server.untilReady(async () => {
      await run(join(programs, "pg_isready"), ["-q", "-h", "127.0.0.1", "-p", String(port)]);
      return true;
    }, startTimeoutMs);
  } catch (error) {
    await stop();
    throw error;
  }
  return { port, stop };
}
