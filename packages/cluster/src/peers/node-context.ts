/** The ports and settings that the parts of the control plane share. */
import type { Clock, Logger, PeerAddress, PeerLinks, PeerLinksOptions, Random } from "@quipu/core";
import { Controller, type ControllerContext, type ControllerMonitor } from "@quipu/shard";
import type { ClusterFailpoints } from "../node/cluster-node-options.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { PlannerSettings } from "../planner/planner-settings.ts";
import type { Topology } from "../topology/topology.ts";
import type { ProcessUsage } from "./node-report.ts";

/** The cluster settings that a process was started with. */
export interface ClusterOptions {
  /** The address of the peer port. */
  readonly listen: PeerAddress;
  /** The node's name. If undefined, it comes from the data directory, or the cluster chooses one. */
  readonly name: string | undefined;
  /** The peer addresses of the initial members, by name. Empty without --cluster-peers. */
  readonly peers: ReadonlyMap<string, PeerAddress>;
  /** The addresses of the nodes through which a node with an empty data directory joins. */
  readonly join: readonly PeerAddress[];
  /** The address at which other nodes reach this one. If undefined, the node works it out. */
  readonly advertise: PeerAddress | undefined;
  /** The node's labels as `key=value`, sorted. */
  readonly labels: readonly string[];
}

/** The cluster settings of a node whose name and address have been determined. */
export interface OwnClusterSettings {
  readonly name: string;
  /** The peer addresses of all nodes known at the start, including this one, by name. */
  readonly peers: ReadonlyMap<string, PeerAddress>;
  /** The sorted names of the nodes that bootstrap the cluster together. Without --cluster-peers, only this node. */
  readonly initialMembers: readonly string[];
  readonly labels: readonly string[];
  /** The topology, if the cluster is in a datastore. Nodes enter it by themselves there, before they open any link. */
  readonly datastore?: Topology | undefined;
}

/** The operating system, as far as the control plane needs it. */
export interface MachinePort {
  /** Opens a peer port, with `secret` or else that of the settings. Rejects with PORT_IN_USE or INVALID_CONFIGURATION. */
  openLinks(options: PeerLinksOptions, secret?: string): Promise<PeerLinks>;
  /** Returns the addresses of this machine that other machines may reach, the preferred one first. */
  ownHosts(): readonly string[];
  /** Samples the load of this process. It is called a few times per second, once the node serves. */
  measure(): ProcessUsage;
  /** Returns the processor time that this process has used. */
  cpuMs(): number;
}

/** The control plane's access to the settings that all nodes of a cluster share. */
export interface SharedSettingsPort {
  /** The names of the settings in which this node differs from its cluster. */
  readonly differing: readonly string[];
  /** The fingerprints of the secrets and certificates that this node uses, by name. */
  readonly secrets?: Readonly<Record<string, string>> | undefined;
  /** This node's settings, encoded for its join request. */
  readonly forJoining: string;
  /**
   * Checks the settings of a joining node. Throws INVALID_ARGUMENT if it lacks a secret, and OVERLOADED if this node
   * does not know the cluster's settings yet.
   */
  requireFitting(joining: string): void;
}

/** From this feature level on, a node that other machines can reach is protected, or its operator has accepted the risk. */
export const featureLevelOfChoice = 3;

/** What a node exposes to the network. */
export interface ExposurePort {
  /** What others could read, and what the operator has to do. Undefined if nothing is at risk, or the risk is accepted. */
  readonly risk: string | undefined;
  /** The node sets it to its datastore's `ExternalService.risk` before it asks to be admitted. */
  datastoreRisk?: string | undefined;
  /**
   * Lets the node run in a cluster at this feature level, which is undefined for a new one. `known` are the addresses of
   * its nodes. Returns the host on which it has to listen for peers, or undefined for that of its settings. Throws
   * PUBLIC_BIND_REFUSED.
   */
  admit(featureLevel: number | undefined, known?: readonly PeerAddress[]): string | undefined;
}

/** Tests only: shorter waits, so that the control plane acts within a short simulated run. */
export interface ControlPaces {
  readonly reportMs: number;
  readonly planner: {
    readonly listenMs?: number;
    readonly checkIntervalMs?: number;
  };
}

/** The interval between two reports of a node, and between its checks of the node registry. It determines how fresh a status is. */
const reportMs = 500;

/** The ports and callbacks of a node. It is also the context of the node's controllers. */
export interface NodeContext {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Logger;
  readonly machine: MachinePort;
  /** Returns the node, or undefined until it has been created. */
  readonly node: () => ClusterNode | undefined;
  /** Absent if the node is embedded in an application. */
  readonly settings?: SharedSettingsPort | undefined;
  /** Absent if the network is simulated. */
  readonly exposure?: ExposurePort | undefined;
  readonly monitor?: ControllerMonitor | undefined;
  /** Called with a readable description of what the node is waiting for. */
  readonly onWaiting: (text: string) => void;
  /** Called when an invariant is broken or the disk has failed. */
  readonly onFatal: (error: unknown) => void;
  readonly plannerSettings?: PlannerSettings;
  readonly paces?: ControlPaces;
  /** See `ClusterNodeOptions.featureLevelMax`. */
  readonly featureLevelMax?: number | undefined;
  /** Tests only. */
  readonly failpoints?: ClusterFailpoints;
}

/** Starts a controller that runs exactly as often as the node reports, or every `restMs` while the node rests. */
export function everyReport(
  {
    clock,
    monitor,
    onFatal,
    paces,
  }: Pick<NodeContext, "monitor" | "onFatal" | "paces"> & Pick<ControllerContext, "clock">,
  name: string,
  reconcile: () => Promise<void> | void,
  rest?: { readonly restMs: number; readonly wokenBy?: "load" },
): Controller {
  const intervalMs = paces?.reportMs ?? reportMs;
  return new Controller({ clock, monitor, onFatal }, { name, intervalMs, reconcile, ...rest });
}
