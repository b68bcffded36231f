/**
 * Carries out the drains and removals that are stored in the node registry (topology/node-life.ts). Runs on the leader
 * of the metadata group. Each pass derives its work from the topology, so the next leader continues it.
 */
import { type CoreView, isJoint, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { PeerHub } from "@quipu/log";
import { Controller, longRestMs } from "@quipu/shard";
import { metadataGroup } from "../metadata/group-numbers.ts";
import { nextNodeStep } from "../topology/node-life.ts";
import { isDeparting, type RegisteredNode } from "../topology/node-registry.ts";
import { drainMoves } from "../topology/shard-steps.ts";
import type { ClusterControllerContext } from "./controller-context.ts";
import { bestSuccessor } from "./leader-spread.ts";

const checkIntervalMs = 500;
/** The interval while a node departs, for which an operator is waiting. */
const departureIntervalMs = 50;

/** The background task that empties draining nodes, and takes departing ones out of the cluster. */
export class NodeController {
  readonly #options: ClusterControllerContext & Routes;
  readonly #loop: Controller;

  constructor(options: ClusterControllerContext & Routes) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "drains and removals",
      restMs: longRestMs,
      intervalMs: () =>
        options.topology.registry?.nodes.some(isDeparting) === true ? departureIntervalMs : checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  /** Stops the controller. It does not wait for a pass in progress, which ends when the logs are closed. */
  close(): void {
    void this.#loop.close();
  }

  async #reconcile(): Promise<void> {
    const { groups, topology, clock } = this.#options;
    const group = groups.group(metadataGroup);
    const departing = topology.registry?.nodes.find(isDeparting)?.node;
    if (group?.leadership.role !== "leader" || (departing === undefined && topology.draining.length === 0)) return;
    const view = group.inspect();
    const successor = this.#successor(view, departing);
    if (successor !== undefined) return group.transferLeadership(successor);
    const running = runningMembers(view, this.#options).map(nodeOf);
    for (const node of topology.draining) {
      await this.#loop.attempt(async () => {
        const request = { node, running, replicas: topology.replicas, nowMs: clock.wallMs() };
        for (const move of drainMoves(topology.state, request)) await topology.change(move);
      });
    }
    await this.#takeOut();
  }

  /** Returns the member that should lead the cluster instead, if this node is being drained or departs. */
  #successor(view: CoreView, departing: number | undefined): MemberId | undefined {
    const { draining } = this.#options.topology;
    const own = nodeOf(view.member);
    const unwanted = view.configuration.voters.filter((voter) => [...draining, departing].includes(nodeOf(voter)));
    if (own !== departing && !draining.includes(own)) return undefined;
    return bestSuccessor(view, unwanted) ?? (own === departing ? bestSuccessor(view) : undefined);
  }

  async #takeOut(): Promise<void> {
    const { groups, topology } = this.#options;
    if (nextNodeStep(topology.state, []) === undefined) return;
    // This shows that no later leader has changed the members, and that this node has applied every earlier change.
    await topology.sync();
    const group = groups.group(metadataGroup);
    const view = group?.inspect();
    if (view?.role !== "leader" || isJoint(view.configuration) || view.configurationIndex > view.committed) return;
    const step = nextNodeStep(topology.state, membersOf(view.configuration).map(nodeOf));
    const departing = topology.registry?.nodes.find(isDeparting);
    if (step === undefined || departing === undefined) return;
    if (
      step.type !== "finishLeaving" &&
      (step.node === nodeOf(view.member) || whyVotersNeed(view, departing, this.#options, topology.draining))
    )
      return;
    if (step.type !== "removeMembers") return void (await topology.change(step));
    const stays = (member: MemberId): boolean => nodeOf(member) !== step.node;
    await group?.changeMembers(view.configuration.voters.filter(stays), view.configuration.learners.filter(stays));
  }
}

type Health = Pick<ClusterControllerContext, "isSick">;
type Routes = Pick<PeerHub["routes"], "nextHops">;

/** Returns the leader of a group, whose view this is, and the members that it has heard from recently and are well. */
export function runningMembers({ member, progress }: CoreView, { isSick }: Health): readonly MemberId[] {
  return [member, ...progress.flatMap((each) => (each.active && !isSick(each.member) ? each.member : []))];
}

/** Describes why the metadata group would have no running majority without the node. Undefined if it would have one. */
export function lackOfVoters(view: CoreView, node: number, health: Health): string | undefined {
  const voters = view.configuration.voters.filter((member) => nodeOf(member) !== node);
  if (voters.length === 0) return "it is the last voter in the cluster. Add another node first";
  const running = runningMembers(view, health).filter((member) => voters.includes(member));
  if (running.length * 2 > voters.length) return undefined;
  return `only ${running.length} of the ${voters.length} remaining voters would be running and healthy. Start the others first, or follow the advice in quipu status`;
}

const onlyRelay =
  "other nodes can't reach each other without it. Repair the network between them, add another node, or cancel the drain of one that reaches them";

/**
 * Describes why a departure must wait: the metadata group would lose its majority with the node's vote, or others need
 * the messages that it relays. Only the first is a reason to refuse a request, because link reports lag after a restart.
 */
export function whyVotersNeed(
  view: CoreView,
  departing: RegisteredNode,
  peers: Health & Routes,
  draining: readonly number[],
): string | undefined {
  const stays = staysAsHop(view, departing, peers);
  // A voter that only this node can reach is as little help as a sick one.
  const isCutOff = (member: MemberId): boolean => peers.isSick(member) || !peers.nextHops(member).some(stays);
  if (lackOfVoters(view, departing.node, { isSick: isCutOff }) === undefined)
    return whyRelays(view, departing, peers, draining);
  return lackOfVoters(view, departing.node, peers) ?? onlyRelay;
}

/**
 * Describes that two other members have no route but through the node. Any two may share a shard, or forward requests to
 * each other. The leader can relay between all that it reaches directly, so only the others need a closer look. A
 * `draining` node is no substitute, because its operator is told that it can be shut down.
 */
export function whyRelays(
  view: CoreView,
  leaving: RegisteredNode,
  peers: Health & Routes,
  draining: readonly number[],
): string | undefined {
  const stays = staysAsHop(view, leaving, peers);
  const others = membersOf(view.configuration).filter((member) => member !== view.member && stays(member));
  const mayRelay = (hop: MemberId): boolean => stays(hop) && !draining.includes(nodeOf(hop));
  const isNeeded = others.some((member) => {
    const hops = peers.nextHops(member);
    const dependsOnIt = (other: MemberId): boolean => {
      const shared = peers.nextHops(other).filter((hop) => hops.includes(hop));
      // If `other` is one of these hops, the two have a direct link.
      return shared.some((hop) => nodeOf(hop) === leaving.node) && !shared.includes(other) && !shared.some(mayRelay);
    };
    return !hops.includes(member) && others.some(dependsOnIt);
  });
  return isNeeded ? onlyRelay : undefined;
}

/** Returns a test for the members that can pass on messages when the node is gone. */
function staysAsHop(
  view: CoreView,
  { node, replacedAt }: RegisteredNode,
  { isSick }: Health,
): (hop: MemberId) => boolean {
  const members = membersOf(view.configuration);
  // The new machine of a replacement may be running already. It can't become a member until the old one has left.
  return (hop) =>
    !isSick(hop) && (nodeOf(hop) === node ? replacedAt !== undefined && !members.includes(hop) : members.includes(hop));
}
