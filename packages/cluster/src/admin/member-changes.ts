/**
 * Changes the members of a cluster at an operator's request. Runs on the leader of the metadata group.
 *
 * A change begins when all logs have adopted the previous one. A removal ends when no log needs the removed node, so
 * that it can be stopped. A call that times out rejects with the reason, and calling it again resumes the work.
 */
import { type CoreView, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { ConsensusGroup } from "@quipu/log";
import type { ClusterFailpoint } from "@quipu/shard";
import type { ClusterNode } from "../node/cluster-node.ts";
import { FollowedLogs, type FollowedLogsOptions } from "./followed-logs.ts";

export interface MemberChangesOptions extends FollowedLogsOptions {
  readonly node: ClusterNode;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

const pollMs = 20;

export class MemberChanges {
  readonly #options: MemberChangesOptions;
  readonly #logs: FollowedLogs;

  constructor(options: MemberChangesOptions) {
    this.#options = options;
    this.#logs = new FollowedLogs(options);
  }

  /**
   * Returns the metadata group and its current state.
   * @throws {QuipuError} OVERLOADED or NOQUORUM if this node does not lead the cluster.
   */
  requireLeader(): { readonly group: ConsensusGroup; readonly view: CoreView } {
    const group = this.#options.node.metadataGroup;
    const view = group?.inspect();
    if (group === undefined || view?.role !== "leader") {
      const isLeaderless = view !== undefined && view.leader === undefined;
      throw new QuipuError(isLeaderless ? "NOQUORUM" : "OVERLOADED", "this node does not lead any more; retry");
    }
    return { group, view };
  }

  /** Returns the reason why the node may not be shut down yet, or undefined if it may. */
  behind(node: number): string | undefined {
    const { view } = this.requireLeader();
    return this.#logs.behind(view, node) ?? this.#logs.votesOf(view, node);
  }

  /** True if the node votes in any group. The cluster then tolerates one failure fewer while the node is down. */
  votes(node: number): boolean {
    return this.#logs.votes(this.requireLeader().view, node);
  }

  /** Removes all members of a node from the cluster. Resolves when the node can be stopped. */
  async removeMembers(node: number, untilMs: number): Promise<void> {
    const name = this.#options.nameOf(node);
    const isIn = ({ configuration }: CoreView): boolean =>
      membersOf(configuration).some((each) => nodeOf(each) === node);
    if (isIn(this.requireLeader().view)) {
      const isStillIn = { code: "OVERLOADED", state: `${name} is still in the cluster` } as const;
      await this.#until(untilMs, isStillIn, (view) => this.#logs.behind(view, node));
      const { group, view } = this.requireLeader();
      const { voters, learners } = view.configuration;
      if (isIn(view)) await group.changeMembers(without(voters, node), without(learners, node));
    }
    const isOut = { code: "INDOUBT", state: `${name} is out of the cluster, but do not stop it yet` } as const;
    await this.#until(untilMs, isOut, (view) => this.#logs.stillNeeds(view, node));
  }

  /** Makes a learner a voter. Resolves when it votes in the logs, too. */
  async promote(member: MemberId, untilMs: number): Promise<void> {
    const name = this.#options.nameOf(nodeOf(member));
    const { voters, learners } = this.requireLeader().view.configuration;
    if (!voters.includes(member)) {
      await this.requireLeader().group.changeMembers(
        [...voters, member],
        learners.filter((each) => each !== member),
      );
    }
    const isVoter = { code: "INDOUBT", state: `${name} is a voter of the cluster, but not of all logs` } as const;
    await this.#until(untilMs, isVoter, (view) => this.#logs.behind(view));
  }

  /** Polls until there is no reason to wait. At `untilMs`, rejects with the code and text of `reached`. */
  async #until(
    untilMs: number,
    reached: { readonly code: "OVERLOADED" | "INDOUBT"; readonly state: string },
    reasonToWait: (view: CoreView) => string | undefined,
  ): Promise<void> {
    const { clock } = this.#options;
    for (;;) {
      const reason = reasonToWait(this.requireLeader().view);
      if (reason === undefined || this.#options.failpoint === "leaves-while-a-log-needs-it") return;
      if (clock.monotonicMs() >= untilMs) {
        throw new QuipuError(reached.code, `${reached.state}: ${reason}. Run the command again to go on waiting`);
      }
      await new Promise<void>((resolve) => void clock.setTimer(pollMs, resolve));
    }
  }
}

function without(members: readonly MemberId[], node: number): readonly MemberId[] {
  return members.filter((member) => nodeOf(member) !== node);
}
