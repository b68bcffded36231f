/** Chooses the cluster settings with which each node starts, and checks the membership that it gets by a bootstrap or a join. */
import type { ClusterMember, ClusterOptions, DatastoreMember } from "@quipu/cluster";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import { addressOf, nameOf } from "./peer-ports.ts";
import type { ClusterSwarm } from "./swarm.ts";

interface EnrolledHost {
  readonly node: number;
  readonly hasLostDisk: boolean;
}

export class Enrolment {
  readonly #swarm: ClusterSwarm;
  readonly #effects: Effects;
  #cluster: number | undefined;
  /** The nodes that have ever had a membership. */
  readonly #entered = new Set<number>();
  /** The nodes that got an empty disk after they had a membership. */
  readonly #wiped = new Set<number>();
  /** The numbers that a datastore has given out. No run has enough processes for them to wrap around. */
  readonly #numbers = new Set<number>();

  constructor(swarm: ClusterSwarm, effects: Effects) {
    this.#swarm = swarm;
    this.#effects = effects;
  }

  /** True once any node knows that the cluster exists. */
  get hasCluster(): boolean {
    return this.#cluster !== undefined;
  }

  /** True once as many nodes know their cluster as it has initial members. */
  get isBootstrapped(): boolean {
    return this.#entered.size >= this.#swarm.initialMembers;
  }

  /** True if the node may start. New nodes join in order, so that the cluster gives each the number of its host. */
  mayStart(node: number): boolean {
    return this.#swarm.isInDatastore || node <= this.#swarm.initialMembers + 1 || this.#entered.has(node - 1);
  }

  /** Returns --cluster-peers for an initial member, --join for another node, and undefined for one without a cluster. */
  settingsOf({ node, hasLostDisk }: EnrolledHost): ClusterOptions | undefined {
    const { nodes, initialMembers, grows, isInDatastore, namesNodes } = this.#swarm;
    if (nodes === 1) return undefined;
    const common = { listen: addressOf(node), advertise: undefined, labels: [] };
    if (isInDatastore) return { ...common, name: namesNodes ? `host${node}` : undefined, peers: new Map(), join: [] };
    const all = Array.from({ length: nodes }, (_, i) => i + 1);
    const isInitial = node <= initialMembers;
    // After a lost disk, the operator lists all nodes: the other initial members may be gone. And with --join, a node
    // that has just been removed would come back under a new number.
    const listsAll = hasLostDisk && this.#entered.has(node) && (isInitial || grows);
    const listed = listsAll ? all : all.slice(0, isInitial ? initialMembers : 0);
    return {
      ...common,
      name: listed.length > 0 ? nameOf(node) : undefined,
      peers: new Map(listed.map((each) => [nameOf(each), addressOf(each)])),
      join: listed.length > 0 ? [] : all.filter((each) => each !== node).map(addressOf),
    };
  }

  /** Records that the node has got an empty disk. */
  wiped(node: number): void {
    if (this.#entered.has(node)) this.#wiped.add(node);
  }

  /** Checks the membership with which a node is about to open its log. */
  entered(host: EnrolledHost, member: ClusterMember | DatastoreMember): void {
    if (member.datastore === undefined) return this.#enteredOwnLog(host, member);
    const [{ cluster }, id] = [member, member.membership.member];
    this.#cluster ??= cluster;
    const isNew = cluster === this.#cluster && !this.#numbers.has(member.node);
    check(isNew, "bootstrap", () => `host ${host.node} of cluster ${this.#cluster} enters ${cluster} as ${id}`);
    this.#numbers.add(member.node);
    this.#entered.add(host.node);
  }

  #enteredOwnLog({ node, hasLostDisk }: EnrolledHost, { cluster, node: number, bootstrap }: ClusterMember): void {
    const { nodes, initialMembers } = this.#swarm;
    if (nodes === 1) return;
    if (!this.hasCluster) this.#effects.count("cluster bootstrapped");
    this.#cluster ??= cluster;
    check(
      cluster === this.#cluster && number === node,
      "bootstrap",
      () => `node ${node} of cluster ${this.#cluster} starts as node ${number} of cluster ${cluster}`,
    );
    if (bootstrap.type === "create") {
      check(!this.#wiped.has(node), "bootstrap", () => `node ${node} has the vote of its lost disk`);
    } else if (!this.#entered.has(node)) {
      const mayJoin = node > initialMembers || hasLostDisk;
      check(mayJoin, "bootstrap", () => `initial member ${node} has no vote, and its disk has lost nothing`);
      this.#effects.count("node joined");
    }
    this.#entered.add(node);
  }
}
