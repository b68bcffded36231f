/** The sicknesses of a node. Each comes from outside its process, and is the same for every system. */
import { invariant } from "@quipu/core";
import { openLink } from "@quipu/testkit/chaos/peer-proxy";
import type { PeerLinks } from "./peer-links.ts";
import type { VirtualDisk } from "./virtual-disk.ts";

export interface Victim {
  readonly node: number;
  readonly pid: number;
  readonly disk: VirtualDisk | undefined;
  readonly links: PeerLinks | undefined;
}

/** Ends a fault, as far as that is needed to stop the cluster. */
type Release = () => void;

export interface Fault {
  /** Its name for `--rows`. */
  readonly name: string;
  readonly title: string;
  /** If set, each node has a virtual disk, whose syncs take this long while it is well. */
  readonly usualSyncMs?: number;
  readonly needsProxies?: true;
  /** The goals that Quipu has under this fault. */
  readonly goals?: {
    readonly gapMsMax?: number;
    readonly namedSecondsMax?: number;
    readonly slowdownMax?: number;
    readonly refusedMax?: number;
  };
  readonly strike: (victim: Victim) => Release | Promise<Release>;
}

/** Quipu syncs such a disk in the thread pool, and a fast one on the event loop. */
const networkSyncMs = 3;

const hang = {
  goals: { gapMsMax: 2_000, namedSecondsMax: 5 },
  strike: (victim: Victim) => diskOf(victim).hang(),
};

const slowDown = {
  goals: { slowdownMax: 1.5, namedSecondsMax: 5 },
  strike(victim: Victim) {
    diskOf(victim).setSyncMs(150);
    return () => diskOf(victim).setSyncMs(0);
  },
};

export const faults: readonly Fault[] = [
  {
    name: "dead",
    title: "killed",
    strike(victim) {
      signal(victim, "SIGKILL");
      return () => {};
    },
  },
  { name: "hung", title: "fast disk hangs", usualSyncMs: 0, ...hang },
  { name: "hung-network", title: "network disk hangs", usualSyncMs: networkSyncMs, ...hang },
  { name: "slow", title: "fast disk syncs in 150 ms", usualSyncMs: 0, ...slowDown },
  { name: "slow-network", title: "network disk syncs in 150 ms", usualSyncMs: networkSyncMs, ...slowDown },
  {
    name: "full",
    title: "disk 97 % full",
    usualSyncMs: 0,
    goals: { refusedMax: 0 },
    async strike(victim) {
      await diskOf(victim).fill(0.97);
      return () => {};
    },
  },
  {
    name: "starved",
    title: "starved process",
    goals: { namedSecondsMax: 5 },
    // Linux throttles a container in periods of 100 ms.
    strike: (victim) => alternate(90, 10, (isStopped) => signal(victim, isStopped ? "SIGSTOP" : "SIGCONT")),
  },
  {
    name: "link",
    title: "bad link",
    needsProxies: true,
    goals: { namedSecondsMax: 5 },
    // A stall and the delay together are shorter than an election timeout, so the node does not simply count as dead.
    strike: ({ node, links }) =>
      alternate(250, 750, (isStalled) => {
        const state = isStalled ? "hole" : "open";
        links?.set(node, { ...openLink, out: state, back: state, delayMs: 100 });
      }),
  },
];

function diskOf({ disk }: Victim): VirtualDisk {
  invariant(disk !== undefined, "a fault of a disk needs usualSyncMs");
  return disk;
}

function signal({ node, pid }: Victim, name: NodeJS.Signals): void {
  invariant(pid > 0, `node ${node} has no process`);
  try {
    process.kill(pid, name);
  } catch {
    // The node has ended itself. The table shows what that costs.
  }
}

/** Switches something on and off in turns, beginning with on. */
function alternate(onMs: number, offMs: number, set: (isOn: boolean) => void): Release {
  let timer: NodeJS.Timeout;
  const turn = (isOn: boolean): void => {
    set(isOn);
    timer = setTimeout(turn, isOn ? onMs : offMs, !isOn);
  };
  turn(true);
  return () => {
    clearTimeout(timer);
    set(false);
  };
}
