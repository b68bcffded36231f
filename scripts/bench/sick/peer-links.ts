/** Proxies in front of the peer ports of a cluster. They know nothing of its protocol: the kernel says who has connected. */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import type { Socket } from "node:net";
import { freePorts } from "@quipu/processes";
import { type LinkFault, openLink, PeerProxy } from "@quipu/testkit/chaos/peer-proxy";

export class PeerLinks {
  /** For each node, the port at which the others must connect to it. */
  readonly ports: readonly number[];
  readonly #proxies = new Map<number, PeerProxy>();
  #pids: readonly number[] = [];

  private constructor(ports: readonly number[]) {
    this.ports = ports;
  }

  static async prepare(nodes: number): Promise<PeerLinks> {
    return new PeerLinks(await freePorts(nodes));
  }

  /** Starts the proxy of a node that listens on `peerPort`, and resolves to the port of that proxy. */
  async open(node: number, peerPort: number): Promise<number> {
    const port = this.ports[node] ?? 0;
    const diallerOf = (socket: Socket): string | undefined => ownerOfOtherEnd(socket, this.#pids)?.toString();
    this.#proxies.set(node, await PeerProxy.start(port, peerPort, diallerOf));
    return port;
  }

  /** Finds out which of the nodes' processes has opened each connection. That blocks for a while, so call it early. */
  identify(pids: readonly number[]): void {
    this.#pids = pids;
    for (const node of pids.keys()) this.set(node, openLink);
  }

  /** Sets the fault of all connections from and to one node. */
  set(node: number, fault: LinkFault): void {
    for (const [target, proxy] of this.#proxies) {
      for (const [dialler, pid] of this.#pids.entries()) {
        if (target === node || dialler === node) proxy.set(String(pid), fault);
      }
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.#proxies.values()].map((proxy) => proxy.close()));
  }
}

/** Returns the process among `pids` that has opened this connection, by the tables of proc(5). */
function ownerOfOtherEnd({ remotePort = 0, localPort = 0 }: Socket, pids: readonly number[]): number | undefined {
  if (pids.length === 0) return undefined;
  const address = (port: number): string => `0100007F:${port.toString(16).toUpperCase().padStart(4, "0")}`;
  const inode = readFileSync("/proc/net/tcp", "latin1")
    .split("\n")
    .find((line) => line.includes(`${address(remotePort)} ${address(localPort)}`))
    ?.trim()
    .split(/\s+/)[9];
  return pids.find((pid) => openFilesOf(pid).includes(`socket:[${inode}]`));
}

/** A file may be closed, and the process may end, while we look. */
function openFilesOf(pid: number): readonly string[] {
  const unlessGone = <Value>(read: () => readonly Value[]): readonly Value[] => {
    try {
      return read();
    } catch {
      return [];
    }
  };
  return unlessGone(() => readdirSync(`/proc/${pid}/fd`)).flatMap((descriptor) =>
    unlessGone(() => [readlinkSync(`/proc/${pid}/fd/${descriptor}`)]),
  );
}
