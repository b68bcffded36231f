/**
 * Decides whether a node may accept connections from other machines with the protection that it has
 * (docs/design/security.md#remote-access).
 */
import { type ExposurePort, featureLevelOfChoice } from "@quipu/cluster";
import { invalidConfiguration, isLoopback, type PeerAddress, QuipuError } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import type { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import type { ServiceSettings } from "./datastore-url.ts";
import type { Configuration } from "./settings.ts";

export class Exposure implements ExposurePort {
  datastoreRisk: string | undefined;
  readonly #configuration: Configuration;
  readonly #log: Pick<Log, "warn">;
  /** Set once the node may run. It is not asked again, so the promotion of a standby cannot fail here. */
  #admitted: { readonly peerHost: string | undefined } | undefined;

  constructor(configuration: Configuration, log: Pick<Log, "warn">) {
    this.#configuration = configuration;
    this.#log = log;
  }

  get risk(): string | undefined {
    const { cluster, service, insecure } = this.#configuration;
    return (
      this.datastoreRisk ??
      riskOf(this.#configuration, this.#admitted?.peerHost ?? cluster?.listen.host) ??
      (insecure || service === undefined ? undefined : linkRiskOf(service))
    );
  }

  admit(featureLevel: number | undefined, known: readonly PeerAddress[] = []): string | undefined {
    this.#admitted ??= { peerHost: this.#decide(featureLevel, known) };
    return this.#admitted.peerHost;
  }

  #decide(featureLevel: number | undefined, known: readonly PeerAddress[]): string | undefined {
    const { risk } = this;
    if (risk === undefined) return undefined;
    if (featureLevel !== undefined && featureLevel < featureLevelOfChoice) {
      this.#log.warn({}, `the upgrade cannot be finished while ${risk}`);
      return undefined;
    }
    if (risk === this.datastoreRisk) throw invalidConfiguration(risk);
    if (namesOnlyLoopback(this.#configuration) && known.every(({ host }) => isLoopback(host))) return "127.0.0.1";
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

/** Describes what others could read of an etcd or a ZooKeeper on another machine, and what to do. */
export function linkRiskOf(service: ServiceSettings): string | undefined {
  const { engine, login, tls } = service;
  if (engine === "postgresql" || isLocal(service)) return undefined;
  const remedies = [
    ...(tls === undefined ? ["set --datastore-tls DIR"] : []),
    // Without a user, ZooKeeper gives every client all rights on the nodes that Quipu creates.
    ...(engine === "zookeeper" && login === undefined ? ["add a user and a password with all nodes stopped"] : []),
  ];
  if (remedies.length === 0) return undefined;
  const what = `others on the network can read and change the data in ${engine}`;
  return `${what}. Either ${remedies.join(" and ")}, or accept the risk with --insecure`;
}

function isRequired(files: CertificateFiles | undefined): boolean {
  return files !== undefined && !files.isOptional;
}

/** True if no setting suggests a second machine, as in a trial. */
function namesOnlyLoopback({ bind, peerBind, cluster, service }: Configuration): boolean {
  const peers = [cluster?.advertise, ...(cluster?.join ?? []), ...(cluster?.peers.values() ?? [])];
  const hosts = [bind, peerBind, ...peers.map((peer) => peer?.host)];
  return hosts.every((host) => host === undefined || isLoopback(host)) && (service === undefined || isLocal(service));
}

/** True if all servers of the datastore are on this machine. A path is the directory of a Unix socket. */
function isLocal({ endpoints, servers }: ServiceSettings): boolean {
  const hosts = servers?.map(({ host }) => host) ?? endpoints.map((each) => each.replace(/^\[|\]?:\d+$/g, ""));
  return hosts.every((host) => host.startsWith("/") || isLoopback(host));
}
