/**
 * Checks the invariants of one Raft group after every step of a core. It inspects only the member that stepped, and
 * only the new part of its log.
 */
import type { Configuration, CoreView, MemberId } from "@quipu/consensus";
import { check } from "../failure.ts";
import type { CheckerOptions, ConsensusChecker, ObservedGroup } from "./checker.ts";
import type { DurableTime } from "./durable-time.ts";
import { EntryRegistry } from "./entry-registry.ts";
import { MemberChecker } from "./member-checker.ts";

export class GroupChecker implements ConsensusChecker {
  readonly engine = "raft";
  readonly registry: EntryRegistry;
  readonly #group: number;
  readonly #storedUpTo: (member: MemberId) => number;
  readonly #members = new Map<MemberId, MemberChecker>();
  /** ElectionSafety: at most one leader in a term (Raft §5.2). */
  readonly #leaders = new Map<number, MemberId>();
  /** The configuration before the first entry. */
  #bootstrap: Configuration | undefined;

  constructor({ group, storedUpTo, onCommitted }: CheckerOptions) {
    this.#group = group;
    this.#storedUpTo = storedUpTo;
    this.registry = new EntryRegistry(onCommitted);
  }

  get bootstrap(): Configuration | undefined {
    return this.#bootstrap;
  }

  /** The last committed configuration. */
  get configuration(): Configuration | undefined {
    return this.registry.committedConfiguration?.configuration ?? this.#bootstrap;
  }

  member(member: MemberId): MemberChecker | undefined {
    return this.#members.get(member);
  }

  /** The living member that leads in the highest term, if any does. */
  leader(): CoreView | undefined {
    let found: CoreView | undefined;
    for (const checker of this.#members.values()) {
      const { view } = checker;
      if (checker.isAlive && view?.role === "leader" && view.term > (found?.term ?? 0)) found = view;
    }
    return found;
  }

  died(member: MemberId): void {
    this.#members.get(member)?.died();
  }

  observe(group: ObservedGroup, time: DurableTime): CoreView {
    const view = group.inspect();
    let checker = this.#members.get(view.member);
    if (checker === undefined) {
      const name = `member ${view.member} (node ${view.member % 1024}) in group ${this.#group}`;
      this.#members.set(view.member, (checker = new MemberChecker(name, time)));
    }
    const before = checker.isAlive ? checker.view : undefined;
    if (view.start.index === 0 && view.start.configuration.voters.length > 0)
      this.#bootstrap ??= view.start.configuration;
    checkOrder(checker.name, view);
    const from = checker.observe(group, view, this.registry);
    if (view.committed > (before?.committed ?? 0)) this.#takeCommits(group, checker, view, before);
    if (view.start.index > (before?.start.index ?? 0)) this.#checkStart(checker, view);
    if (before !== undefined && view.start.index > before.start.index && view.start.index <= before.delivered) {
      checkTrim(checker.name, view, this.#storedUpTo);
    }
    const { sealedAt } = this.registry;
    check(
      sealedAt === undefined || view.committed < sealedAt || view.sealedAt === sealedAt,
      "seal",
      () => `${checker.name} has the log end at ${view.sealedAt}, though ${sealedAt} sealed it`,
    );
    if (view.role === "leader") {
      this.#checkLeader(group, checker, view, before);
      this.#checkOpened(group, checker, view, from);
    }
    return view;
  }

  #checkLeader(group: ObservedGroup, checker: MemberChecker, view: CoreView, before: CoreView | undefined): void {
    this.led(view.member, view.term);
    for (const { member, match, next } of view.progress) {
      check(
        match >= 0 && match < next && match <= view.last,
        "progress",
        () => `${checker.name}: member ${member} has match ${match}, next ${next}, of ${view.last}`,
      );
    }
    this.#checkOneChange(group, checker, view);
    if (before?.role === "leader" && before.term === view.term) return;
    // LeaderCompleteness (§5.4): the entries that earlier leaders have committed are in the log of each later one.
    const upTo = this.registry.committedBefore(view.term);
    if (upTo <= view.start.index) return;
    const found = group.entry(upTo)?.term;
    check(
      found === this.registry.committedTerm(upTo),
      "leader-completeness",
      () => `${checker.name} leads term ${view.term} with term ${found} at ${upTo}, which is committed otherwise`,
    );
  }

  /** Called when a message says that `member` leads `term`. */
  led(member: MemberId, term: number): void {
    const known = this.#leaders.get(term);
    if (known === undefined) this.#leaders.set(term, member);
    else
      check(
        known === member,
        "election-safety",
        () => `group ${this.#group}: members ${known} and ${member} lead term ${term}`,
      );
  }

  /** At most one change of the configuration is in progress (Raft §6). */
  #checkOneChange(group: ObservedGroup, checker: MemberChecker, view: CoreView): void {
    if (view.configurationIndex <= this.registry.committedUpTo) return;
    for (let index = this.registry.committedUpTo + 1; index < view.configurationIndex; index++) {
      const isChange = group.entry(index)?.kind === "configuration";
      check(!isChange, "configuration", () => `${checker.name}: changes at ${index} and ${view.configurationIndex}`);
    }
  }

  /** Checks that a log whose start has moved has the right configuration for its start index. */
  #checkStart(checker: MemberChecker, { start }: CoreView): void {
    const expected = this.registry.configurationAt(start.index) ?? this.#bootstrap;
    check(
      expected === undefined || JSON.stringify(start.configuration) === JSON.stringify(expected),
      "configuration",
      () => `${checker.name} begins after ${start.index} with ${start.configuration.voters.join()} for voters`,
    );
  }

  /** A leader changes the configuration only once an entry of its own term is committed (Ongaro, raft-dev 2015). */
  #checkOpened(group: ObservedGroup, checker: MemberChecker, view: CoreView, from: number): void {
    if (view.configurationIndex < from || view.configurationIndex <= view.start.index) return;
    const isOwn = group.entry(view.configurationIndex)?.term === view.term;
    check(
      !isOwn || this.registry.committedTerm(view.committed) === view.term,
      "configuration",
      () => `${checker.name} changes the configuration before it has committed anything in term ${view.term}`,
    );
  }

  #takeCommits(group: ObservedGroup, checker: MemberChecker, view: CoreView, before: CoreView | undefined): void {
    const { registry } = this;
    // A leader that commits a configuration without itself steps down in the same step (Raft §6).
    const isLeader = view.role === "leader" || (before?.role === "leader" && before.term === view.term);
    const known = registry.committedUpTo;
    check(
      view.start.index <= known,
      "committed-changed",
      () => `${checker.name}: the log begins after ${view.start.index}, only ${known} are committed`,
    );
    for (let index = Math.max(before?.committed ?? 0, view.start.index) + 1; index <= view.committed; index++) {
      registry.committed(checker.name, index, group.entry(index)?.term ?? 0, view.term, isLeader);
    }
    if (view.committed <= known) return;
    const { committed } = view;
    const term = registry.committedTerm(committed);
    check(
      term === view.term,
      "committed-old-term",
      () => `${checker.name} committed ${committed} of term ${term} by counting in term ${view.term} (§5.4.2)`,
    );
    this.#checkQuorum(checker, view.configuration, committed, term);
  }

  /** CommittedOnQuorum, judged by what the simulated disks can hold at present. */
  #checkQuorum(checker: MemberChecker, configuration: Configuration, index: number, term: number): void {
    for (const voters of [configuration.voters, configuration.outgoing]) {
      const holders = voters.filter((voter) => {
        const holder = this.#members.get(voter);
        return holder !== undefined && (holder.heldTerm(index) === term || holder.isBelowStart(index));
      });
      check(
        voters.length === 0 || holders.length > voters.length / 2,
        "committed-without-quorum",
        () =>
          `${checker.name} committed ${index}; of ${voters.join(", ")} only ${holders.join(", ")} can have it on disk`,
      );
    }
  }
}

/** Checks that the trimmed part of a log is in durable checkpoints of a majority. */
export function checkTrim(
  name: string,
  { start, configuration }: CoreView,
  storedUpTo: (member: MemberId) => number,
): void {
  for (const voters of [configuration.voters, configuration.outgoing]) {
    const holders = voters.filter((voter) => storedUpTo(voter) >= start.index);
    check(
      voters.length === 0 || holders.length > voters.length / 2,
      "trimmed-too-far",
      () => `${name} trims to ${start.index}, checkpointed by ${holders.join(", ")} of ${voters.join(", ")}`,
    );
  }
}

function checkOrder(name: string, view: CoreView): void {
  const { start, delivered, committed, persisted, last, configuration } = view;
  check(
    start.index <= delivered &&
      delivered <= committed &&
      committed <= last &&
      delivered <= persisted &&
      persisted <= last,
    "log-order",
    () =>
      `${name}: start ${start.index}, delivered ${delivered}, committed ${committed}, ` +
      `persisted ${persisted}, last ${last}`,
  );
  const { voters, outgoing, learners } = configuration;
  const isApart = learners.every((learner) => !voters.includes(learner) && !outgoing.includes(learner));
  check(isApart, "configuration", () => `${name}: ${learners.join(", ")} both learn and vote`);
}
