/** Recognizes the releases of ZooKeeper that can lose acknowledged changes. */
import { text } from "node:stream/consumers";
import { type Endpoint, openSocket } from "./wire/socket.ts";

/** As long as a connection may take. */
const answerMsMax = 2_000;

/** Describes a server with such a release, and what to do. Servers that don't tell their release pass. */
export async function lossyRelease(endpoints: readonly Endpoint[]): Promise<string | undefined> {
  const releases = await Promise.all(endpoints.map(releaseOf));
  const index = releases.findIndex((release) => release !== undefined && losesData(release));
  const endpoint = endpoints[index];
  if (endpoint === undefined) return undefined;
  const what = `ZooKeeper ${releases[index]} at ${endpoint.host}:${endpoint.port} can lose acknowledged changes in a crash`;
  return `${what}. Upgrade it to 3.8.4 or 3.9.4 or later, or accept that by adding ?allow-data-loss=true to its URL`;
}

/** ZOOKEEPER-4785 is fixed in 3.8.4, and the last such fault of 3.9, ZOOKEEPER-4925, in 3.9.4. */
export function losesData(release: string): boolean {
  const [major = 0, minor = 0, patch = 0] = release.split(".").map(Number);
  return major === 3 && (minor < 8 || (minor <= 9 && patch < 4));
}

/** Asks with `srvr`, the one four-letter command that servers allow by default. */
async function releaseOf(endpoint: Endpoint): Promise<string | undefined> {
  const socket = openSocket(endpoint, () => socket.write("srvr"));
  const timer = setTimeout(() => socket.destroy(), answerMsMax);
  const answer = await text(socket).catch(() => "");
  clearTimeout(timer);
  return /^Zookeeper version: (\d+\.\d+\.\d+)/.exec(answer)?.[1];
}
