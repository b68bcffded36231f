/**
 * Runs an operator's commands in bash, on imaginary machines. Only addresses, ports and directories are substituted:
 * each machine gets its own ports on 127.0.0.1 and its own /var/lib. The machines share a working directory and exported
 * variables, which stands for copying files to each of them.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import path from "node:path";
import { type Exit, freePorts, ServerProcess, startPostgres, TemporaryDirectory } from "@quipu/processes";
import { expect, vi } from "vitest";
import { commandsOf, type ShellCommand } from "./blocks.ts";

const programs = path.resolve(import.meta.dirname, "../../../server/bin");
const waiting = { timeout: 60_000, interval: 100 };
const addresses = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.1.0.1", "10.2.0.1"];
const defaultPorts = [7379, 7380, 7381, 7382];
/** Variables that bash itself changes. */
const ofTheShell = new Set(["_", "PWD", "OLDPWD", "SHLVL"]);

export class Site {
  readonly #directory = new TemporaryDirectory("operator");
  /** Free ports, by the `address:port` that they stand for. */
  readonly #ports: ReadonlyMap<string, number | undefined>;
  readonly #exported: Record<string, string> = {};
  readonly #nodes = new Map<string, ServerProcess>();
  readonly #others: (() => Promise<unknown>)[] = [];
  #database = "no-database";

  static async open(): Promise<Site> {
    const names = addresses.flatMap((address) => defaultPorts.map((port) => `${address}:${port}`));
    const ports = await freePorts(names.length);
    return new Site(new Map(names.map((name, index) => [name, ports[index]])));
  }

  private constructor(ports: ReadonlyMap<string, number | undefined>) {
    this.#ports = ports;
    for (const address of addresses) mkdirSync(this.#path(address));
    this.write("psqlrc", "\\set ON_ERROR_STOP on");
  }

  async close(): Promise<void> {
    await this.stop("SIGKILL");
    await Promise.all(this.#others.map((stop) => stop()));
    this.#directory.remove();
  }

  /** Runs each command, and returns the standard output of the last one. */
  async run(script: string): Promise<string> {
    let output = "";
    for (const command of commandsOf(script)) {
      if (command.text.startsWith("quipu start ")) {
        await Promise.all(command.machines.map((machine) => this.#startNode(command.text, machine)));
      } else {
        for (const machine of command.machines) output = await this.#runOther(command, machine);
      }
    }
    return output;
  }

  /** Runs a script that is safe to retry until it succeeds and its output passes `check`. */
  async until(script: string, check: (output: string) => void): Promise<void> {
    await vi.waitFor(async () => check(await this.run(script)), waiting);
  }

  /** Stops the nodes on these machines, by default on all. */
  async stop(signal: NodeJS.Signals, machines: readonly string[] = addresses): Promise<void> {
    await Promise.all(machines.map(async (machine) => await this.#nodes.get(machine)?.stop(signal)));
    for (const machine of machines) this.#nodes.delete(machine);
  }

  /** Kills the nodes on these machines, and deletes their disks. */
  async lose(machines: readonly string[]): Promise<void> {
    await this.stop("SIGKILL", machines);
    for (const machine of machines) rmSync(this.#path(machine, "quipu"), { recursive: true });
  }

  /** Nodes get their names in the order in which they join. */
  async machineOf(name: string): Promise<string> {
    const row = (await this.run("quipu status")).split("\n").find((line) => line.startsWith(`${name} `));
    const machine = addresses.find((address) => row?.includes(`:${this.#ports.get(`${address}:7381`)}`));
    if (machine === undefined) throw new Error(`quipu status does not show the address of ${name}`);
    return machine;
  }

  /** Starts db.example.com, with the database `shop` and the authority db-ca.crt. The role `quipu` needs its password. */
  async startDatabase(): Promise<void> {
    await this.run("quipu certificates create --out db server=127.0.0.1 && cp db/ca.crt db-ca.crt");
    const tls = { certificate: this.read("db/server/tls.crt"), key: this.read("db/server/tls.key") };
    const postgres = await startPostgres({ tls, access: ["host all quipu 127.0.0.1/32 scram-sha-256"] });
    this.#others.push(() => postgres.stop());
    this.#database = `127.0.0.1:${postgres.ports[0]}`;
    await this.run("psql postgres://postgres@db.example.com/postgres -c 'CREATE DATABASE shop'");
  }

  read(file: string): string {
    return readFileSync(this.#path(file), "utf8");
  }

  write(file: string, text: string): void {
    writeFileSync(this.#path(file), `${this.#substitute(text, "")}\n`);
  }

  /** A second `quipu start` on a machine is a restart. */
  async #startNode(text: string, machine: string): Promise<void> {
    await this.stop("SIGTERM", [machine]);
    const file = /--config (\S+)/.exec(text)?.[1];
    const isInCluster = /cluster-secret|--datastore/.test(text + (file === undefined ? "" : this.read(file)));
    // A single server rejects these settings.
    const port = this.#ports.get(`${machine}:7381`);
    const peers = isInCluster ? `QUIPU_PEER_PORT=${port} QUIPU_ADVERTISE=127.0.0.1 ` : "";
    const node = this.#spawn(`${peers}exec ${text}`, machine);
    this.#nodes.set(machine, node);
    await this.#untilOk(node, machine, "/healthz");
  }

  async #runOther({ text, exitCode }: ShellCommand, machine: string): Promise<string> {
    // A reader waits for the nodes too. Before `init`, they cannot become ready.
    if (/^(\w+=\S+ )*(quipu (?!cluster init)|redis-cli )/.test(text)) await this.#untilReady();
    if (/^quipu (gateway|backup schedule) /.test(text)) return await this.#startService(text, machine);
    const { code, stdout, stderr } = await this.#execute(text, machine);
    expect(code, `on ${machine}: ${text}\n${stdout}${stderr}`).toBe(exitCode);
    // redis-cli exits with 0 after an error reply.
    if (text.startsWith("redis-cli ")) expect(stdout, text).not.toMatch(/^[A-Z]+ /);
    return stdout;
  }

  /** Starts a command that runs until it is stopped, and waits for its first output. */
  async #startService(text: string, machine: string): Promise<string> {
    const ports = text.startsWith("quipu gateway") ? " --resp-port 0 --http-port 0" : "";
    const service = this.#spawn(`exec ${text}${ports}`, machine);
    this.#others.push(() => service.stop("SIGKILL"));
    await service.untilReady(() => service.stdout !== "", waiting.timeout);
    return service.stdout;
  }

  /** Runs a command to its end, and remembers the variables that it exports. */
  async #execute(text: string, machine: string): Promise<Exit> {
    if (!text.startsWith("export ")) return await this.#spawn(text, machine).exited;
    const exit = await this.#spawn(`${text}\nenv -0`, machine).exited;
    const before = { ...process.env, ...this.#environmentOf(machine) };
    for (const [, name = "", value = ""] of exit.stdout.matchAll(/(\w+)=([^\0]*)\0/g)) {
      if (before[name] !== value && !ofTheShell.has(name)) this.#exported[name] = value;
    }
    return { ...exit, stdout: "" };
  }

  #spawn(text: string, machine: string): ServerProcess {
    const script = `cd "$0"\n${this.#substitute(text, machine)}`;
    return new ServerProcess({
      ...{ name: `on ${machine}: ${text}`, program: "bash", environment: this.#environmentOf(machine) },
      arguments: ["-e", "-o", "pipefail", "-c", script, this.#directory.path],
    });
  }

  #environmentOf(machine: string): Readonly<Record<string, string>> {
    const port = (usual: number): string => String(this.#ports.get(`${machine}:${usual}`));
    const endpoint = this.#exported["QUIPU_ENDPOINT"] ?? "http://localhost:7380";
    return {
      ...{ QUIPU_RESP_PORT: port(7379), QUIPU_HTTP_PORT: port(7380), QUIPU_CLUSTER_PORT: port(7382) },
      PATH: `${programs}${path.delimiter}${process.env["PATH"]}`,
      PSQLRC: this.#path("psqlrc"),
      TMPDIR: this.#path(machine),
      ...this.#exported,
      QUIPU_ENDPOINT: this.#substitute(endpoint.replace("localhost", machine), machine),
    };
  }

  #substitute(text: string, machine: string): string {
    return text
      .replaceAll(/10\.\d\.0\.\d:\d+/g, (name) => `127.0.0.1:${this.#ports.get(name)}`)
      .replaceAll(/\b(10\.\d\.0\.\d|0\.0\.0\.0)\b/g, "127.0.0.1")
      .replaceAll("-p 7379", `-p ${this.#ports.get(`${machine}:7379`)}`)
      .replaceAll(/@(db\.example\.com|localhost)\//g, `@${this.#database}/`)
      .replaceAll("/var/lib/", `${this.#path(machine)}/`)
      .replaceAll(" /backups/", ` ${this.#path("backups")}/`);
  }

  async #untilReady(): Promise<void> {
    for (const [machine, node] of this.#nodes) await this.#untilOk(node, machine, "/readyz");
  }

  /** `ServerProcess.untilReady` polls so often that its probes would slow down the nodes. */
  async #untilOk(node: ServerProcess, machine: string, route: string): Promise<void> {
    const isSettled = async (): Promise<boolean> => !node.isRunning || (await this.#probe(machine, route));
    const isInTime = await vi.waitUntil(isSettled, waiting).catch(() => false);
    if (!isInTime || !node.isRunning)
      throw new Error(`${node.name} fails ${route}
${node.stderr}`);
  }

  /** Tries with and without TLS, because the page decides which one a node uses. */
  async #probe(machine: string, route: string): Promise<boolean> {
    const port = this.#ports.get(`${machine}:7380`);
    const options = { host: "127.0.0.1", port, path: route, agent: false, rejectUnauthorized: false };
    const ask = (client: typeof http | typeof https): Promise<boolean> =>
      new Promise((resolve) => {
        client.get(options, (reply) => resolve(reply.resume().statusCode === 200)).on("error", () => resolve(false));
      });
    return (await ask(http)) || (await ask(https));
  }

  #path(...parts: readonly string[]): string {
    return path.join(this.#directory.path, ...parts);
  }
}
