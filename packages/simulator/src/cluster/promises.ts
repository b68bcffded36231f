/**
 * Checks the promises in the frames that members send: a member votes once in a term, across all its incarnations, and
 * sends no promise before it is durable (Raft §5.2, §5.4; Paxos Made Simple, P1).
 */
import type { MemberId, PaxosMessage, RaftMessage } from "@quipu/consensus";
import { decodePeerFrame } from "@quipu/protocol";
import { check } from "../failure.ts";
import type { TrackedMember, ConsensusChecker } from "./checker.ts";

/** The size of the largest frame that is checked. Larger ones carry entries, which promise nothing. */
const promiseBytesMax = 160;

/** One message of a member of a group. */
interface Said<Message> {
  readonly checker: ConsensusChecker;
  readonly member: TrackedMember;
  readonly group: number;
  readonly from: MemberId;
  readonly to: MemberId;
  readonly message: Message;
}

export class Promises {
  /** The candidate that got each vote, keyed by group, member and term. */
  readonly #votes = new Map<string, MemberId>();
  readonly #checkerOf: (group: number) => ConsensusChecker | undefined;

  constructor(checkerOf: (group: number) => ConsensusChecker | undefined) {
    this.#checkerOf = checkerOf;
  }

  sent(from: number, frame: Uint8Array): void {
    if (frame.length > promiseBytesMax) return;
    const { from: speaker, to, message } = decodePeerFrame(frame) ?? {};
    // A relayed frame was checked when its origin sent it. The first receiver is not always the addressee.
    if (speaker !== from || to === undefined) return;
    if (message?.type !== "raft" && message?.type !== "paxos") return;
    const { group } = message;
    const checker = this.#checkerOf(group);
    const member = checker?.member(from as MemberId);
    if (checker === undefined || member === undefined) return;
    const said = { checker, member, group, from: from as MemberId, to };
    if (message.type === "raft") this.#raft({ ...said, message: message.message });
    else this.#paxos({ ...said, message: message.message });
  }

  #raft({ checker, member, group, from, to, message }: Said<RaftMessage>): void {
    switch (message.type) {
      case "appendEntries":
      case "heartbeat":
      case "snapshotNeeded":
        checker.led(from, message.term);
        return;
      case "voteReply":
        if (message.granted && !message.preVote)
          this.#voted(member, `${group}/${from}/${message.term}`, to, message.term);
        return;
      case "requestVote":
        if (!message.preVote) this.#voted(member, `${group}/${from}/${message.term}`, from, message.term);
        return;
      case "appendAccepted": {
        const { view } = member;
        if (view === undefined || view.term !== message.term || message.match > view.last) return;
        check(
          member.isBelowStart(message.match) || member.durableTerm(message.match) !== undefined,
          "promise-not-durable",
          () => `${member.name} tells ${to} that it has ${message.match}, which is not on its disk`,
        );
        return;
      }
      default:
    }
  }

  #paxos({ checker, member, from, to, message }: Said<PaxosMessage>): void {
    switch (message.type) {
      case "accept":
      case "chosen":
      case "paxosHeartbeat":
      case "paxosSnapshotNeeded":
        checker.led(from, message.ballot);
        return;
      case "promised":
        member.promised(message.ballot);
        checkPromise(member, to, message.ballot);
        return;
      case "accepted": {
        const { ballot, first, last } = message;
        member.promised(ballot);
        if (member.view?.term !== ballot) return;
        checkPromise(member, to, ballot);
        for (let slot = first as number; slot <= last; slot++) {
          member.accepted?.(slot, ballot);
          check(
            member.isBelowStart(slot) || member.durableTerm(slot) !== undefined,
            "promise-not-durable",
            () => `${member.name} tells ${to} that it has accepted ${slot}, which is not on its disk`,
          );
        }
        return;
      }
      default:
    }
  }

  #voted(member: TrackedMember, key: string, candidate: MemberId, term: number): void {
    const known = this.#votes.get(key);
    check(
      known === undefined || known === candidate,
      "election-safety",
      () => `${member.name} votes for ${known} and for ${candidate} in term ${term}`,
    );
    this.#votes.set(key, candidate);
    member.promised(term);
    checkPromise(member, candidate, term);
  }
}

function checkPromise(member: TrackedMember, to: MemberId, term: number): void {
  check(
    member.view?.term !== term || member.isHardStateDurable,
    "promise-not-durable",
    () => `${member.name} promises ${to} term ${term}, which is not on its disk`,
  );
}
