/** Three processes that run only consensus groups (groups-node.ts). */
import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { TemporaryDirectory } from "@quipu/processes";
import type { GroupEngine } from "@quipu/protocol";

export type GroupsCommand =
  | { readonly type: "open"; readonly ports: readonly number[]; readonly groups: number; readonly engine: GroupEngine }
  | { readonly type: "led" }
  | { readonly type: "idle"; readonly ms: number }
  | { readonly type: "load"; readonly groups: number; readonly callers: number; readonly ms: number };

export type GroupsAnswer =
  | { readonly type: "port"; readonly port: number }
  | { readonly type: "done" }
  | { readonly type: "led"; readonly led: number; readonly here: number }
  | { readonly type: "cpu"; readonly cpuMs: number }
  | { readonly type: "load"; readonly appends: number; readonly cpuMs: number };

const program = fileURLToPath(new URL("./groups-node.ts", import.meta.url));
const nodeCount = 3;

export class GroupsCluster {
  readonly #directory: TemporaryDirectory;
  readonly #children: ChildProcess[];

  private constructor(directory: TemporaryDirectory, children: ChildProcess[]) {
    this.#directory = directory;
    this.#children = children;
  }

  /** Resolves when every group has a leader that every node knows. */
  static async start(groups: number, engine: GroupEngine): Promise<GroupsCluster> {
    const directory = new TemporaryDirectory("groups");
    const children: ChildProcess[] = [];
    const cluster = new GroupsCluster(directory, children);
    const ports: number[] = [];
    for (let node = 1; node <= nodeCount; node++) {
      const own = join(directory.path, `${node}`);
      await mkdir(own);
      const execArgv = ["--conditions=@quipu/source", "--import", "tsx", ...process.execArgv.filter(isProfile)];
      const child = fork(program, [own, `${node}`, `${nodeCount}`], { execArgv, cwd: process.cwd() });
      children.push(child);
      const [answer] = (await once(child, "message")) as [GroupsAnswer];
      if (answer.type === "port") ports.push(answer.port);
    }
    await cluster.ask({ type: "open", ports, groups, engine });
    for (;;) {
      const answers = await cluster.ask({ type: "led" });
      if (answers.every((answer) => answer.type === "led" && answer.led === groups)) return cluster;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }

  ask(command: GroupsCommand): Promise<readonly GroupsAnswer[]> {
    return Promise.all(this.#children.map((child) => askChild(child, command)));
  }

  async stop(): Promise<void> {
    for (const child of this.#children) {
      const exit = once(child, "exit");
      child.disconnect();
      await exit;
    }
    this.#directory.remove();
  }
}

async function askChild(child: ChildProcess, command: GroupsCommand): Promise<GroupsAnswer> {
  const answer = once(child, "message") as Promise<[GroupsAnswer]>;
  child.send(command);
  return (await answer)[0];
}

function isProfile(argument: string): boolean {
  return argument.startsWith("--cpu-prof");
}
