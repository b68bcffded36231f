/**
 * Checks the invariants of one Multi-Paxos group after every step of a core: members agree on each slot, each ballot
 * has one value, chosen values are on a quorum of disks, and promises are kept.
 */
import type { Configuration, CoreView, MemberId } from "@quipu/consensus";
import { check } from "../failure.ts";
import type { CheckerOptions, ConsensusChecker, ObservedGroup } from "./checker.ts";
import { ChosenRegistry } from "./chosen-registry.ts";
import type { DurableTime } from "./durable-time.ts";
import { isSameContent } from "./entry-registry.ts";
import { checkTrim } from "./group-checker.ts";
import { PaxosMemberChecker } from "./paxos-member-checker.ts";

export class PaxosChecker implements ConsensusChecker {
  readonly engine = "multi-paxos";
  readonly registry: ChosenRegistry = new ChosenRegistry();
  readonly #options: CheckerOptions;
  readonly #members = new Map<MemberId, PaxosMemberChecker>();
  readonly #leaders = new Map<number, MemberId>();
  #bootstrap: Configuration | undefined;

  constructor(options: CheckerOptions) {
    this.#options = options;
  }

  get configuration(): Configuration | undefined {
    return this.#bootstrap;
  }

  member(member: MemberId): PaxosMemberChecker | undefined {
    return this.#members.get(member);
  }

  leader(): CoreView | undefined {
    let found: CoreView | undefined;
    for (const { isAlive, view } of this.#members.values()) {
      if (isAlive && view?.role === "leader" && view.term > (found?.term ?? 0)) found = view;
    }
    return found;
  }

  died(member: MemberId): void {
    this.#members.get(member)?.died();
  }

  led(member: MemberId, ballot: number): void {
    const known = this.#leaders.get(ballot);
    if (known === undefined) this.#leaders.set(ballot, member);
    else
      check(
        known === member,
        "election-safety",
        () => `group ${this.#options.group}: members ${known} and ${member} lead ballot ${ballot}`,
      );
  }

  observe(group: ObservedGroup, time: DurableTime): CoreView {
    const view = group.inspect();
    let checker = this.#members.get(view.member);
    if (checker === undefined) {
      const name = `member ${view.member} (node ${view.member % 1024}) in group ${this.#options.group}`;
      this.#members.set(view.member, (checker = new PaxosMemberChecker(name, time)));
    }
    const before = checker.isAlive ? checker.view : undefined;
    this.#bootstrap ??= view.start.configuration;
    checkOrder(checker.name, view);
    check(
      view.configuration === this.#bootstrap || JSON.stringify(view.configuration) === JSON.stringify(this.#bootstrap),
      "configuration",
      () => `${checker.name}: the members are ${view.configuration.voters.join()}`,
    );
    checker.observe(group, view, this.registry, isSameContent);
    if (view.committed > (before?.committed ?? 0)) this.#takeChosen(group, checker, view, before);
    if (before !== undefined && view.start.index > before.start.index && view.start.index <= before.delivered) {
      checkTrim(checker.name, view, this.#options.storedUpTo);
    }
    const { sealedAt } = this.registry;
    check(
      sealedAt === undefined ||
        view.committed < sealedAt ||
        (view.committed === sealedAt && view.sealedAt === sealedAt),
      "seal",
      () => `${checker.name} has the log end at ${view.sealedAt}, though ${sealedAt} sealed it`,
    );
    if (view.role === "leader") this.led(view.member, view.term);
    return view;
  }

  #takeChosen(group: ObservedGroup, checker: PaxosMemberChecker, view: CoreView, before: CoreView | undefined): void {
    const isLeader = view.role === "leader" || (before?.role === "leader" && before.term === view.term);
    const known = this.registry.committedUpTo;
    check(
      view.start.index <= known,
      "committed-changed",
      () => `${checker.name}: the log begins after ${view.start.index}, only ${known} are chosen`,
    );
    for (let index = Math.max(before?.committed ?? 0, view.start.index) + 1; index <= view.committed; index++) {
      const entry = group.entry(index);
      check(entry !== undefined, "log-order", () => `${checker.name}: slot ${index} is chosen and empty`);
      this.registry.chosen(checker.name, entry, view.term, isLeader);
      if (index <= known) continue;
      const voters = view.configuration.voters;
      const holders = voters.filter((voter) => this.#members.get(voter)?.canHold(entry, isSameContent) === true);
      check(
        holders.length > voters.length / 2,
        "committed-without-quorum",
        () =>
          `${checker.name} takes ${index} for chosen; of ${voters.join()} only ${holders.join()} can have it on disk`,
      );
    }
  }
}

function checkOrder(name: string, view: CoreView): void {
  const { start, delivered, committed, persisted, last } = view;
  check(
    start.index <= delivered &&
      delivered <= committed &&
      committed <= last &&
      delivered <= persisted &&
      persisted <= last,
    "log-order",
    () =>
      `${name}: start ${start.index}, delivered ${delivered}, chosen ${committed}, persisted ${persisted}, last ${last}`,
  );
}
