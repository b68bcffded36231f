/**
 * Faults for a cluster of real processes. Each fault affects a minority, or all nodes for a short time, and ends by
 * itself. Afterwards everything is running again, but nodes may still be catching up.
 */
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import type { EngineName, SeededRandom } from "@quipu/core";
import { delay } from "../delay.ts";
import type { ChaosCluster } from "./chaos-cluster.ts";
import { type LinkFault, openLink } from "./peer-proxy.ts";

export interface FaultContext {
  readonly cluster: ChaosCluster;
  readonly random: SeededRandom;
  readonly note: (text: string) => void;
}

export interface Fault {
  readonly name: string;
  /** Relative frequency of this fault. */
  readonly weight: number;
  /** The only kind of cluster that can have this fault. */
  readonly only?: "own log" | "datastore";
  /** True if a single server can have this fault too. */
  readonly isForOneNode?: true;
  /** True if the process of any node may end. */
  readonly endsProcesses?: true;
  run(context: FaultContext): Promise<void>;
}

const hourMs = 3_600_000;

export const faults: readonly Fault[] = [
  {
    name: "kill the leader",
    weight: 3,
    endsProcesses: true,
    run: async (context) => kill(context, await context.cluster.leader()),
  },
  {
    name: "kill a node",
    weight: 2,
    isForOneNode: true,
    endsProcesses: true,
    run: (context) => kill(context, anyNode(context)),
  },
  { name: "kill all nodes", weight: 1, endsProcesses: true, run: killAll },
  { name: "pause the leader", weight: 3, run: async (context) => pause(context, await context.cluster.leader()) },
  { name: "pause a node", weight: 2, isForOneNode: true, run: (context) => pause(context, anyNode(context)) },
  { name: "block an event loop", weight: 2, isForOneNode: true, run: block },
  { name: "cut a node off", weight: 2, run: (context) => isolate(context, "cut", "cut") },
  { name: "black hole around a node", weight: 2, run: (context) => isolate(context, "hole", "hole") },
  { name: "a node is not heard", weight: 2, run: (context) => isolate(context, "hole", "open") },
  { name: "a node does not hear", weight: 2, run: (context) => isolate(context, "open", "hole") },
  { name: "delayed links", weight: 2, run: delayLinks },
  { name: "flapping links", weight: 1, run: flap },
  { name: "damaged links", weight: 2, run: damageLinks },
  { name: "two nodes do not hear each other", weight: 2, run: part },
  { name: "rolling restart", weight: 1, isForOneNode: true, endsProcesses: true, run: rollingRestart },
  { name: "planned transfer", weight: 2, only: "own log", run: transfer },
  { name: "wipe a node", weight: 2, endsProcesses: true, only: "own log", run: wipe },
  { name: "add and remove a node", weight: 1, only: "own log", run: addAndRemove },
  { name: "full disk", weight: 2, isForOneNode: true, only: "own log", run: fullDisk },
  { name: "failing disk", weight: 2, isForOneNode: true, endsProcesses: true, only: "own log", run: failingDisk },
  { name: "shifted clock", weight: 2, isForOneNode: true, run: shiftClock },
  { name: "switch engine", weight: 3, only: "own log", run: switchEngine },
  { name: "kill amid a switch", weight: 2, endsProcesses: true, only: "own log", run: killAmidSwitch },
  {
    name: "replace a node",
    weight: 3,
    endsProcesses: true,
    only: "datastore",
    run: (context) => replace(context, [anyNode(context)]),
  },
  {
    name: "replace all nodes",
    weight: 3,
    endsProcesses: true,
    only: "datastore",
    run: (context) => replace(context, context.cluster.nodes),
  },
  { name: "kill the database", weight: 2, only: "datastore", run: killDatabase },
];

/** Returns the faults that this kind of cluster can have. */
export function faultsOf({ datastore, nodes }: ChaosCluster): readonly Fault[] {
  const kind = datastore === undefined ? "own log" : "datastore";
  return faults.filter(({ only = kind, isForOneNode }) => only === kind && (nodes.length > 1 || isForOneNode));
}

export function drawFault(random: SeededRandom, possible: readonly Fault[]): Fault {
  let left = random.below(possible.reduce((sum, { weight }) => sum + weight, 0));
  for (const fault of possible) {
    left -= fault.weight;
    if (left < 0) return fault;
  }
  return possible[0] as Fault;
}

function between(random: SeededRandom, min: number, max: number): number {
  return min + random.below(max - min + 1);
}

function anyNode({ cluster, random }: FaultContext): LocalNode {
  return cluster.nodes[random.below(cluster.nodes.length)] as LocalNode;
}

function others(cluster: ChaosCluster, node: LocalNode): readonly LocalNode[] {
  return cluster.nodes.filter((each) => each !== node);
}

export async function kill({ cluster, random, note }: FaultContext, node: LocalNode): Promise<void> {
  note(`kill -9 ${node.name}`);
  await cluster.kill(node);
  await delay(between(random, 0, 4_000));
  note(`start ${node.name}`);
  await cluster.restart(node);
}

async function killAll({ cluster, note }: FaultContext): Promise<void> {
  note("kill -9 all nodes; start them");
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
}

async function replace({ cluster, note }: FaultContext, nodes: readonly LocalNode[]): Promise<void> {
  note(`kill -9 ${nodes.map(({ name }) => name).join(", ")}; start anew on empty directories`);
  await Promise.all(nodes.map((node) => cluster.kill(node)));
  for (const node of nodes) cluster.wipe(node);
  await Promise.all(nodes.map((node) => cluster.restart(node)));
}

async function killDatabase({ cluster, random, note }: FaultContext): Promise<void> {
  const ms = between(random, 0, 8_000);
  note(`PostgreSQL crashes, and starts again after ${ms} ms`);
  await cluster.datastore?.kill(0);
  await delay(ms);
  await cluster.datastore?.restart(0);
}

async function pause({ random, note }: FaultContext, node: LocalNode): Promise<void> {
  const ms = between(random, 200, 8_000);
  note(`SIGSTOP ${node.name} for ${ms} ms`);
  node.server.signal("SIGSTOP");
  await delay(ms);
  node.server.signal("SIGCONT");
}

async function block(context: FaultContext): Promise<void> {
  const node = anyNode(context);
  const ms = between(context.random, 200, 3_000);
  context.note(`the event loop of ${node.name} is blocked for ${ms} ms`);
  await context.cluster.tell(node, { type: "block", ms });
}

/**
 * Isolates a node for a while. `says` is the link state for everything that it sends, and `hears` for everything that
 * it receives.
 */
async function isolate(context: FaultContext, says: LinkFault["out"], hears: LinkFault["out"]): Promise<void> {
  const { cluster, random, note } = context;
  const node = random.below(2) === 0 ? await cluster.leader() : anyNode(context);
  const ms = between(random, 500, 8_000);
  note(`${node.name} for ${ms} ms: sending ${says}, receiving ${hears}`);
  for (const other of others(cluster, node)) {
    cluster.proxyOf(other).set(node.name, { ...openLink, out: says, back: hears });
    cluster.proxyOf(node).set(other.name, { ...openLink, out: hears, back: says });
  }
  await delay(ms);
  for (const each of cluster.nodes) cluster.proxyOf(each).heal();
}

async function delayLinks({ cluster, random, note }: FaultContext): Promise<void> {
  const ms = between(random, 1_000, 8_000);
  note(`links are slow for ${ms} ms`);
  for (const node of cluster.nodes) {
    for (const other of others(cluster, node)) {
      cluster.proxyOf(node).set(other.name, { ...openLink, delayMs: between(random, 0, 150) });
    }
  }
  await delay(ms);
  for (const each of cluster.nodes) cluster.proxyOf(each).heal();
}

/** Flips bits on all links for a while, like a broken switch or an attacker on the network. */
async function damageLinks({ cluster, random, note }: FaultContext): Promise<void> {
  const ms = between(random, 1_000, 8_000);
  const everyBytes = between(random, 300, 10_000);
  note(`one bit in ${everyBytes} bytes is flipped between the nodes for ${ms} ms`);
  for (const node of cluster.nodes) {
    for (const other of others(cluster, node)) {
      cluster.proxyOf(node).set(other.name, { ...openLink, damage: { everyBytes, random } });
    }
  }
  await delay(ms);
  for (const each of cluster.nodes) cluster.proxyOf(each).heal();
}

/** Disconnects two nodes from each other; a third node still reaches both. */
async function part(context: FaultContext): Promise<void> {
  const { cluster, random, note } = context;
  const leader = await cluster.leader();
  const [other] = others(cluster, leader);
  if (other === undefined) return;
  const ms = between(random, 2_000, 8_000);
  const state = random.below(2) === 0 ? "cut" : "hole";
  note(`no connection between ${leader.name} and ${other.name} for ${ms} ms (${state})`);
  cutBetween(cluster, leader, other, state);
  await delay(ms);
  for (const each of cluster.nodes) cluster.proxyOf(each).heal();
}

export function cutBetween(cluster: ChaosCluster, one: LocalNode, other: LocalNode, state: LinkFault["out"]): void {
  cluster.proxyOf(one).set(other.name, { ...openLink, out: state, back: state });
  cluster.proxyOf(other).set(one.name, { ...openLink, out: state, back: state });
}

async function flap(context: FaultContext): Promise<void> {
  const { cluster, random, note } = context;
  const [node, times] = [anyNode(context), between(random, 3, 12)];
  note(`the links of ${node.name} break ${times} times`);
  for (let time = 0; time < times; time++) {
    for (const other of others(cluster, node)) {
      cluster.proxyOf(node).set(other.name, { ...openLink, out: "cut" });
      cluster.proxyOf(other).set(node.name, { ...openLink, out: "cut" });
    }
    await delay(between(random, 20, 400));
    for (const each of cluster.nodes) cluster.proxyOf(each).heal();
    await delay(between(random, 20, 400));
  }
}

async function rollingRestart({ cluster, note }: FaultContext): Promise<void> {
  for (const node of cluster.nodes) {
    note(`stop ${node.name} gracefully, start it`);
    await cluster.stop(node);
    await cluster.restart(node);
    await cluster.whenWhole();
  }
}

async function transfer(context: FaultContext): Promise<void> {
  const { cluster, random, note } = context;
  const targets = others(cluster, await cluster.leader());
  const target = targets[random.below(targets.length)] as LocalNode;
  note(`transfer leadership to ${target.name}`);
  note(await cluster.ask({ type: "transferLeadership", to: target.name }));
}

function drawEngine({ random }: FaultContext): EngineName {
  return random.chance(1, 2) ? "raft" : "multi-paxos";
}

async function switchEngine(context: FaultContext): Promise<void> {
  const engine = drawEngine(context);
  context.note(`switch to ${engine}`);
  context.note(await context.cluster.ask({ type: "switchEngine", engine }));
}

/**
 * Kills the node that performs the switch, or another one, in the middle of the switch. Other nodes must finish it, or
 * nothing has changed.
 */
async function killAmidSwitch(context: FaultContext): Promise<void> {
  const { cluster, random, note } = context;
  const engine = drawEngine(context);
  const victim = random.below(3) === 0 ? anyNode(context) : await cluster.leader();
  const afterMs = random.below(400);
  note(`switch to ${engine}, kill -9 ${victim.name} after ${afterMs} ms`);
  const asked = cluster.ask({ type: "switchEngine", engine });
  asked.catch(() => undefined);
  await delay(afterMs);
  await cluster.kill(victim);
  await delay(between(random, 0, 2_000));
  await cluster.restart(victim);
  note(await asked);
}

async function follower({ cluster, random }: FaultContext): Promise<LocalNode> {
  const candidates = others(cluster, await cluster.leader());
  return candidates[random.below(candidates.length)] as LocalNode;
}

/**
 * Deletes the data of a node. The node has to be replaced, joins as a learner under its old name, and becomes a voter
 * again.
 */
async function wipe(context: FaultContext): Promise<void> {
  const { cluster, note } = context;
  const node = await follower(context);
  note(`kill -9 ${node.name}, remove its data, replace it`);
  await cluster.kill(node);
  cluster.wipe(node);
  // The data is lost for good, which is what `force` declares.
  note(await cluster.ask({ type: "replace", name: node.name, force: true }));
  await cluster.restart(node);
  await cluster.whenWhole();
  note(`${node.name} votes again`);
}

async function addAndRemove({ cluster, note }: FaultContext): Promise<void> {
  const { addedNode: node, addedNodeAddress: address } = cluster;
  note(await cluster.ask({ type: "add", name: node.name, address }));
  await cluster.restart(node);
  await cluster.until(`${node.name} to follow the cluster`, async () => {
    const status = await cluster.status(node);
    const own = status?.cluster?.nodes.find(({ name }) => name === node.name);
    return own?.isReady === true && own.membership !== "none" ? true : undefined;
  });
  note(`${node.name} follows`);
  // If an initial member has lost its vote, the node may vote and lead by now, and a leader cannot be removed.
  await cluster.ask({ type: "transferLeadership", to: (cluster.nodes[0] as LocalNode).name });
  note(await cluster.ask({ type: "remove", name: node.name }));
  await cluster.kill(node);
  cluster.wipe(node);
}

async function fullDisk(context: FaultContext): Promise<void> {
  const { cluster, random, note } = context;
  const node = random.below(2) === 0 ? await cluster.leader() : anyNode(context);
  const ms = between(random, 500, 5_000);
  note(`the disk of ${node.name} is full for ${ms} ms`);
  await cluster.tell(node, { type: "disk", state: "full" });
  await delay(ms);
  await cluster.tell(node, { type: "disk", state: "good" });
}

async function failingDisk(context: FaultContext): Promise<void> {
  const { cluster, random, note } = context;
  const node = random.below(2) === 0 ? await cluster.leader() : anyNode(context);
  note(`the next fsync of ${node.name} fails, so its process has to end`);
  await cluster.expectEnd(node, () => cluster.tell(node, { type: "disk", state: "failing" }));
  const { code } = await node.server.exited;
  note(`it ended with code ${code}; start ${node.name}`);
  await cluster.restart(node);
}

async function shiftClock(context: FaultContext): Promise<void> {
  const { cluster, random, note } = context;
  const node = anyNode(context);
  const offsetMs = between(random, -hourMs, hourMs);
  const rate = between(random, 85, 115) / 100;
  const ms = between(random, 1_000, 6_000);
  note(`the clock of ${node.name} jumps by ${Math.round(offsetMs / 1000)} s and runs at ${rate}, for ${ms} ms`);
  await cluster.tell(node, { type: "clock", offsetMs, rate });
  await delay(ms);
  await cluster.tell(node, { type: "clock", offsetMs: 0, rate: 1 });
}
