/**
 * Chooses free TCP ports for servers on this machine. Several processes can use it at the same time without getting the
 * same port.
 */
import { randomInt } from "node:crypto";
import { createServer, type Server } from "node:net";

/**
 * The lowest port used. All ports are below the range for outgoing connections (from 32768 on Linux). Otherwise a
 * client that reconnects while its server is down could take the server's port.
 */
const firstPort = 10_000;
const blockSize = 100;
const blocks = 200;

/** Unused ports of the current block. */
let left: number[] = [];
let taking: Promise<void> | undefined;

/**
 * Returns a port on which no process listens, and which no other process that uses this function gets, even while the
 * server restarts. Each process takes its ports from its own blocks, and listens on the first port of each block until
 * it ends.
 */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = left.shift();
    if (port === undefined) await (taking ??= takeBlock().finally(() => (taking = undefined)));
    else if (await canListen(port)) return port;
  }
}

export function freePorts(count: number): Promise<readonly number[]> {
  return Promise.all(Array.from({ length: count }, freePort));
}

async function takeBlock(): Promise<void> {
  for (let tries = 0; tries < 10 * blocks; tries++) {
    const first = firstPort + randomInt(blocks) * blockSize;
    const guard = await listen(first);
    if (guard === undefined) continue;
    guard.unref();
    left = Array.from({ length: blockSize - 1 }, (_, index) => first + 1 + index);
    return;
  }
  throw new Error(`no free ports from ${firstPort} to ${firstPort + blocks * blockSize}`);
}

async function canListen(port: number): Promise<boolean> {
  const probe = await listen(port);
  if (probe === undefined) return false;
  await new Promise((resolve) => probe.close(resolve));
  return true;
}

/** Returns undefined if another process already listens on this port. */
function listen(port: number): Promise<Server | undefined> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy());
    server.once("error", () => resolve(undefined));
    server.listen(port, "127.0.0.1", () => resolve(server));
  });
}
