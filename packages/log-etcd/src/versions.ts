/** Recognizes the releases of etcd that can lose acknowledged changes. */
import type { EtcdSettings } from "./options.ts";
import { Transport } from "./transport.ts";
import { parseReply } from "./wire.ts";

/** Describes a member with such a release, and what to do. Members that don't tell their release pass. */
export async function lossyRelease(settings: EtcdSettings): Promise<string | undefined> {
  const releases = await Promise.all(settings.endpoints.map((endpoint) => releaseOf(endpoint, settings)));
  const index = releases.findIndex((release) => release !== undefined && losesData(release));
  if (index < 0) return undefined;
  const what = `etcd ${releases[index]} at ${settings.endpoints[index]} can lose acknowledged changes in a crash`;
  return `${what}. Upgrade it to 3.4.22 or 3.5.6 or later, or accept that by adding ?allow-data-loss=true to its URL`;
}

/**
 * Earlier releases acknowledge a write of a single member before it is on disk (etcd issue 14370), or let members
 * diverge after a crash (13766). etcd's maintainers name these two as the oldest for production.
 */
function losesData(release: string): boolean {
  const [major = 0, minor = 0, patch = 0] = release.split(".").map((part) => Number.parseInt(part, 10));
  return major === 3 && (minor < 4 || (minor === 4 && patch < 22) || (minor === 5 && patch < 6));
}

async function releaseOf(endpoint: string, settings: EtcdSettings): Promise<string | undefined> {
  const transport = new Transport(endpoint, settings);
  const answer = await transport.send("/version", undefined, undefined, 2 * settings.connectTimeoutMs);
  transport.close();
  const release = answer.ok ? parseReply<{ readonly etcdserver?: unknown }>(answer.body)?.etcdserver : undefined;
  return typeof release === "string" ? release : undefined;
}
