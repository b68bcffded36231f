/**
 * A node that runs only consensus groups: with the real connections, write-ahead log and engines, but without replicas.
 * The benchmark starts it as a child and sends it commands over the IPC channel.
 */
import { memberOf } from "@quipu/consensus";
import {
  encodeGroupParameters,
  groupEngines,
  type GroupEngines,
  type Loglet,
  openPeerHub,
  WriteAheadLog,
} from "@quipu/log";
import { PeerTransport } from "@quipu/platform/peers/peer-transport";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { NodeDisk } from "@quipu/platform/ports/node-disk";
import { silentLog } from "@quipu/platform/process/log";
import type { GroupsAnswer, GroupsCommand } from "./groups-cluster.ts";

const clock = new NodeClock();
const random = new CryptoRandom();
const [directory = ".", ownNode = "1", nodeCount = "3"] = process.argv.slice(2);
const node = Number(ownNode);
const members = Array.from({ length: Number(nodeCount) }, (_, i) => memberOf(i + 1, 0));

let engines: GroupEngines | undefined;
const logs: Loglet[] = [];

const transport = await PeerTransport.start({
  self: { name: `node-${node}`, cluster: 7, node },
  secrets: { values: ["only for this benchmark"] },
  listen: { host: "127.0.0.1", port: 0 },
  peers: new Map(),
  clock,
  random,
  log: silentLog,
  onControl: () => undefined,
  admit: () => undefined,
});

function fail(error: unknown): void {
  process.stderr.write(`node ${node}: ${String(error)}\n`);
  process.exit(1);
}

async function open({ ports, groups, engine }: Extract<GroupsCommand, { readonly type: "open" }>): Promise<void> {
  const peers = ports.map((port, i) => [`node-${i + 1}`, { host: "127.0.0.1", port }] as const);
  transport.setPeers(new Map(peers.filter((_, i) => i + 1 !== node)));
  const wal = await WriteAheadLog.open({
    disk: new NodeDisk(directory, {}),
    directory: "wal",
    clock,
    random,
    onFatal: fail,
  });
  const hub = openPeerHub({ network: transport.network, cluster: 7, member: memberOf(node, 0) });
  const made = groupEngines({
    wal,
    hub,
    clock,
    random,
    plan: () => Promise.reject(new Error("no further groups")),
    mayMake: () => false,
    onFatal: fail,
  });
  engines = made;
  const opened = Array.from({ length: groups }, (_, i) =>
    (engine === "raft" ? made.raft : made.multiPaxos).open(encodeGroupParameters({ group: i + 1, members })),
  );
  for (const log of await Promise.all(opened)) {
    if (log === undefined) throw new Error("an initial member keeps no part of its group");
    logs.push(log);
  }
}

/** The number of groups with a leader, and how many of them this node leads. */
function led(): { readonly led: number; readonly here: number } {
  const views = engines?.groups().map((group) => group.inspect()) ?? [];
  return {
    led: views.filter(({ leader }) => leader !== undefined).length,
    here: views.filter(({ role }) => role === "leader").length,
  };
}

/** CPU milliseconds of this process during `ms`. */
async function idle(ms: number): Promise<number> {
  const before = process.cpuUsage();
  await new Promise((resolve) => setTimeout(resolve, ms));
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1000;
}

/**
 * Runs callers that append one record after another to the first `groups` groups; returns the number of acknowledged
 * ones.
 */
async function load(groups: number, callers: number, ms: number): Promise<{ appends: number; cpuMs: number }> {
  const record = new Uint8Array(100);
  const endMs = performance.now() + ms;
  const before = process.cpuUsage();
  let appends = 0;
  const call = async (caller: number): Promise<void> => {
    const log = logs[caller % groups] as Loglet;
    while (performance.now() < endMs) {
      const { last } = await log.append([record]);
      appends++;
      // Trim as checkpoints would; otherwise the log would grow without limit.
      if (appends % 4096 === 0) void log.trim(last);
    }
  };
  await Promise.all(Array.from({ length: callers }, (_, caller) => call(caller)));
  const { user, system } = process.cpuUsage(before);
  return { appends, cpuMs: (user + system) / 1000 };
}

async function answer(command: GroupsCommand): Promise<GroupsAnswer> {
  switch (command.type) {
    case "open":
      await open(command);
      return { type: "done" };
    case "led":
      return { type: "led", ...led() };
    case "idle":
      return { type: "cpu", cpuMs: await idle(command.ms) };
    case "load":
      return { type: "load", ...(await load(command.groups, command.callers, command.ms)) };
  }
}

process.on("message", (command: GroupsCommand) => {
  answer(command).then((value) => process.send?.(value), fail);
});
process.on("disconnect", () => process.exit());
process.send?.({ type: "port", port: transport.port } satisfies GroupsAnswer);
