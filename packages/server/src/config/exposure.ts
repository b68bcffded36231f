/**
 * Decides whether a node may accept connections from other machines with the protection that it has
 * (docs/design/security.md#remote-access).
 */
import { type ExposurePort, featureLevelOfChoice } from "@quipu/cluster";
import { isLoopback, QuipuError } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import type { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import type { Configuration } from "./settings.ts";

export class Exposure implements ExposurePort {
  readonly #configuration: Configuration;
  readonly #log: Pick<Log, "warn">;
  /** Set once the node may run. It is not asked again, so the promotion of a standby cannot fail here. */
  #admitted: { readonly peerHost: string | undefined } | undefined;

  constructor(configuration: Configuration, log: Pick<Log, "warn">) {
    this.#configuration = configuration;
    this.#log = log;
  }

  get risk(): string | undefined {
    return riskOf(this.#configuration, this.#admitted?.peerHost ?? this.#configuration.cluster?.listen.host);
  }

  admit(featureLevel: number | undefined): string | undefined {
    this.#admitted ??= { peerHost: this.#decide(featureLevel) };
    return this.#admitted.peerHost;
  }

  #decide(featureLevel: number | undefined): string | undefined {
    const { risk } = this;
    if (risk === undefined) return undefined;
    if (featureLevel !== undefined && featureLevel < featureLevelOfChoice) {
      this.#log.warn({}, `the upgrade cannot be finished while ${risk}`);
      return undefined;
    }
    if (namesOnlyLoopback(this.#configuration)) return "127.0.0.1";
    throw new QuipuError("PUBLIC_BIND_REFUSED", risk);
  }
}

/** Describes what others on the network could read, and what to do. `peerHost` is where the node listens for peers. */
function riskOf({ insecure, bind, tls, cluster }: Configuration, peerHost: string | undefined): string | undefined {
  if (insecure) return undefined;
  const hasRemotePeers = cluster !== undefined && !isLoopback(peerHost ?? "");
  const plain = [
    ...(isLoopback(bind) || isRequired(tls?.files) ? [] : [`clients on ${bind}`]),
    ...(!hasRemotePeers || isRequired(cluster.tls) ? [] : [`other nodes on ${peerHost}`]),
  ];
  const isSecretStored = hasRemotePeers && cluster.secrets === undefined;
  const [problems, remedies]: [string[], string[]] = [[], []];
  if (plain.length > 0) {
    problems.push(`accepts ${plain.join(" and ")} without TLS, so anyone on the network can read tokens and data`);
    const isOptional = (tls?.files ?? cluster?.tls)?.isOptional === true;
    remedies.push(isOptional ? "remove --tls-optional" : "set --tls DIR (see quipu certificates create)");
  }
  if (isSecretStored) {
    problems.push("has no cluster secret of its own, and one in the datastore is in every dump");
    remedies.push("set --cluster-secret-file");
  }
  if (problems.length === 0) return undefined;
  const flags = [...(isLoopback(bind) ? [] : ["--bind"]), ...(hasRemotePeers ? ["--peer-bind"] : [])];
  const local = `stay on one machine with ${flags.map((flag) => `${flag} 127.0.0.1`).join(" ")}`;
  const choices = `${remedies.join(" and ")}, ${local}, or accept the risk with --insecure`;
  return `the node ${problems.join(". It also ")}. Either ${choices}`;
}

function isRequired(files: CertificateFiles | undefined): boolean {
  return files !== undefined && !files.isOptional;
}

/** True if no setting suggests a second machine, as in a trial. */
function namesOnlyLoopback({ bind, peerBind, cluster, datastore }: Configuration): boolean {
  const peers = [cluster?.advertise, ...(cluster?.join ?? []), ...(cluster?.peers.values() ?? [])];
  const hosts = [bind, peerBind, ...peers.map((peer) => peer?.host), ...(datastore?.endpoints.map(hostOf) ?? [])];
  return hosts.every((host) => host === undefined || isLoopback(host));
}

/** Returns the host of a datastore's server, or undefined if that is the directory of a Unix socket. */
function hostOf(endpoint: string): string | undefined {
  const { hostname } = new URL(endpoint.includes("://") ? endpoint : `tcp://${endpoint}`);
  return /^%2f/i.test(hostname) ? undefined : hostname.replace(/^\[(.*)\]$/, "$1");
}
