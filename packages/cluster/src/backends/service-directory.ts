/**
 * The data directory of an external-log node. An external service stores the node's log, chain and number, so any
 * number of nodes can share one log. The directory has only a copy of the state and the node's identity.
 */
import { QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import type { StateStore } from "@quipu/store";
import { OwnRegister } from "../metadata/own-register.ts";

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

/** The register with the identity of an external-log node. The directories of other nodes do not have it. */
export class ExternalLogRegister extends OwnRegister<ExternalLogIdentity> {
  constructor(file: MetadataStore) {
    super(file, "external-log", isIdentity);
  }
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
  store: StateStore,
  backend: ExternalLogBackend,
): Promise<void> {
  const identity = await new ExternalLogRegister(metadata).load();
  if (identity === undefined) {
    if (await store.has(0)) {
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
