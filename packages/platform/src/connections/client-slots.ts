/**
 * Limits the number of clients of a process, over all ports. Each connection uses a file descriptor, and the log and
 * the state store need some too: if they got none, the process would have to end. So the server refuses clients before
 * that, as Redis does with `maxclients`.
 */
import { readFileSync } from "node:fs";
import type { Duplex } from "node:stream";
import { UnauthenticatedConnections } from "./unauthenticated.ts";

/**
 * Descriptors reserved for the log, the store, the listeners, standard streams, and connections that are being refused.
 */
const ownDescriptors = 96;
/** Descriptors reserved for the other nodes of a cluster, and for its datastore. */
const peerDescriptors = 64;
/** Connections reserved for HTTP, so that health checks work when Redis clients have taken all others. */
const httpOnlyMax = 32;

/** Redis' own default for `maxclients`. */
export const clientsMaxDefault = 10_000;

export class ClientSlots {
  /** The maximum number of clients on all ports together. */
  max: number;
  /** The connections that have not logged in. The RESP and HTTP servers report each login to it. */
  readonly unauthenticated: UnauthenticatedConnections;
  readonly #httpSockets = new WeakSet<Duplex>();
  #resp = 0;
  #http = 0;

  constructor(max: number, unauthenticated: UnauthenticatedConnections = new UnauthenticatedConnections()) {
    this.max = max;
    this.unauthenticated = unauthenticated;
  }

  get #httpOnly(): number {
    return Math.min(httpOnlyMax, Math.floor(this.max / 8));
  }

  /**
   * The present limit on Redis clients. It excludes the slots reserved for HTTP, and any further ones that HTTP clients
   * use.
   */
  get respMax(): number {
    return this.max - Math.max(this.#http, this.#httpOnly);
  }

  /** The number of slots that HTTP clients use. */
  get http(): number {
    return this.#http;
  }

  get used(): number {
    return this.#resp + this.#http;
  }

  /**
   * Gives a new RESP connection a slot until it closes. If none is free, evicts a connection that has not logged in.
   * Returns false if there is none to evict.
   */
  admitResp(socket: Duplex): boolean {
    // Evicting a connection from a slot that is reserved for HTTP would not help.
    const helps = (other: Duplex): boolean => this.#http > this.#httpOnly || !this.#httpSockets.has(other);
    if (this.#resp >= this.respMax && !this.unauthenticated.evictOldest(helps)) return false;
    this.#resp += 1;
    this.unauthenticated.add(socket, () => (this.#resp -= 1));
    return true;
  }

  /** Like {@link ClientSlots.admitResp}, for an HTTP connection, which may use any slot. */
  admitHttp(socket: Duplex): boolean {
    if (this.used >= this.max && !this.unauthenticated.evictOldest()) return false;
    this.#http += 1;
    this.#httpSockets.add(socket);
    this.unauthenticated.add(socket, () => (this.#http -= 1));
    return true;
  }
}

/** Returns the wanted number of clients, or fewer if there are not enough descriptors. */
export function clientsMaxWithin(wanted: number, descriptors: number, hasPeers: boolean): number {
  const left = descriptors - ownDescriptors - (hasPeers ? peerDescriptors : 0);
  return Math.max(1, Math.min(wanted, left));
}

/** The limit on open files. Node.js raises the soft limit to the hard limit when it starts. */
export function descriptorLimit(): number {
  const soft = /^Max open files +(\S+)/m.exec(limitsOfProcess())?.[1];
  return soft === undefined || soft === "unlimited" ? Infinity : Number(soft);
}

interface Descriptors {
  readonly soft: number | string;
}

function limitsOfProcess(): string {
  try {
    return readFileSync("/proc/self/limits", "utf8");
  } catch {
    // Not Linux. Creating the report takes a tenth of a second.
    const report = process.report.getReport() as { readonly userLimits?: { readonly open_files?: Descriptors } };
    return `Max open files ${report.userLimits?.open_files?.soft ?? "unlimited"}`;
  }
}
