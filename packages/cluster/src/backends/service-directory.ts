/**
 * The data directory of an external-log node. An external service stores the node's log, chain and number, so any
 * number of nodes can share one log. The directory has only a copy of the state and the node's identity.
 */
import { type KeyValueStore, QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { stateRange } from "@quipu/shard";
import { decodeOwnRegister } from "../metadata/own-register.ts";

/** The key of the identity in the node's metadata file. */
export const externalLogKey = "front";

/** Identifies the external service of an external-log node. Endpoints are not part of it, because they may change. */
export interface ExternalLogBackend {
  /** The name of the engine, such as "etcd" or "zookeeper". */
  readonly engine: string;
  readonly prefix: string;
}

export interface ExternalLogIdentity extends ExternalLogBackend {
  /**
   * The id of the log, drawn at random by the node that created it. It distinguishes two services with the same prefix.
   */
  readonly log: string;
  /** The node's number. No other node of this log ever gets it. */
  readonly node: number;
  /** The incarnation of the node's last start. */
  readonly incarnation: number;
}

/**
 * Loads the identity of an external-log node. Undefined if the directory does not belong to one. Rejects with
 * STORE_CORRUPT if the register does not decode.
 */
export async function loadExternalLog(
  metadata: MetadataStore,
): Promise<{ readonly version: number; readonly identity: ExternalLogIdentity } | undefined> {
  const stored = await metadata.get(externalLogKey);
  if (stored === undefined) return undefined;
  return { version: stored.version, identity: decodeOwnRegister(externalLogKey, stored.value, isIdentity) };
}

/** Stores the identity durably. `version` is the version of the register that it replaces, or 0 if there is none. */
export async function storeExternalLog(
  metadata: MetadataStore,
  version: number,
  identity: ExternalLogIdentity,
): Promise<void> {
  const value = new TextEncoder().encode(JSON.stringify(identity));
  if (await metadata.compareAndSet(externalLogKey, version, value)) return;
  throw new QuipuError("DATA_DIRECTORY_IN_USE", "another process changed the node's identity at the same time");
}

/**
 * Returns the rest of an error message that begins with "the data directory": how to start this directory correctly.
 */
export function describeExternalLog({ engine, prefix }: ExternalLogBackend): string {
  const how = `--engine ${engine} --endpoints ... --engine-prefix ${prefix}`;
  return `is that of an external-log node on ${engine}, below ${prefix}. Start it with ${how}, or use another --data.`;
}

/**
 * Rejects with INVALID_CONFIGURATION if the directory belongs to another engine or prefix, and with LOG_CORRUPT if it
 * has state but no identity.
 */
export async function requireSameService(
  metadata: MetadataStore,
  store: KeyValueStore,
  backend: ExternalLogBackend,
): Promise<void> {
  const identity = (await loadExternalLog(metadata))?.identity;
  if (identity === undefined) {
    for await (const page of store.entries(...stateRange)) {
      if (page.length === 0) continue;
      const what = "the state store holds counts, but metadata/ has no identity of the node: was it removed?";
      throw new QuipuError("LOG_CORRUPT", `${what} Restore the data directory as a whole.`);
    }
    return;
  }
  if (identity.engine === backend.engine && identity.prefix === backend.prefix) return;
  throw new QuipuError("INVALID_CONFIGURATION", `the data directory ${describeExternalLog(identity)}`);
}

function isIdentity({ engine, prefix, log, node, incarnation }: Partial<ExternalLogIdentity>): boolean {
  const isText = [engine, prefix, log].every((each) => typeof each === "string");
  return isText && Number.isSafeInteger(node) && Number.isSafeInteger(incarnation);
}
