/** One frame of each type with its bytes: the format cannot change unnoticed. Old nodes read what new ones write. */
import type { Configuration, LogIndex, MemberId, PaxosMessage, RaftMessage, Term } from "@quipu/consensus";
import type { PeerFrame, PeerMessage } from "@quipu/protocol";

const id = (value: number): MemberId => value as MemberId;
const at = (value: number): LogIndex => value as LogIndex;
const reign = (value: number): Term => value as Term;
const raft = (message: RaftMessage): PeerMessage => ({ type: "raft", group: 7, message });
const paxos = (message: PaxosMessage): PeerMessage => ({ type: "paxos", group: 7, message });
const text = (value: string): Uint8Array => new TextEncoder().encode(value);

/** Two of four voters leave: one for good, and one to become a learner. Member 4 is new, and 1025 is a learner. */
export const jointConfiguration: Configuration = {
  voters: [id(1), id(2), id(4)],
  outgoing: [id(1), id(2), id(3), id(1027)],
  learners: [id(1025)],
  learnersNext: [id(3)],
};

const sampleMessages: readonly (readonly [name: string, message: PeerMessage, hex: string])[] = [
  [
    "appendEntries",
    raft({
      type: "appendEntries",
      term: reign(5),
      previousIndex: at(300),
      previousTerm: reign(4),
      entries: [
        { index: at(301), term: reign(4), kind: "record", data: text("abc") },
        { index: at(302), term: reign(5), kind: "noop" },
        { index: at(303), term: reign(5), kind: "configuration", configuration: jointConfiguration },
        { index: at(304), term: reign(5), kind: "seal" },
      ],
      commit: at(299),
      barrier: 2 ** 40,
    }),
    "51504601 4b377b16 5d000000 ffeeddccbbaa 01000000 03040000 01 0705ac0204ab028080808080200401040361626302050305030100000002000000040000000401000000020000000300000003040000010104000001030000000405",
  ],
  [
    "appendAccepted",
    raft({ type: "appendAccepted", term: reign(5), match: at(300), barrier: 9 }),
    "51504601 21007e75 20000000 ffeeddccbbaa 01000000 03040000 02 0705ac0209",
  ],
  [
    "appendRejected",
    raft({
      type: "appendRejected",
      term: reign(5),
      rejected: at(300),
      hintIndex: at(200),
      hintTerm: reign(3),
      barrier: 9,
    }),
    "51504601 38985e48 23000000 ffeeddccbbaa 01000000 03040000 03 0705ac02c8010309",
  ],
  [
    "heartbeat",
    raft({ type: "heartbeat", term: reign(5), commit: at(300), barrier: 9 }),
    "51504601 3ce327a3 20000000 ffeeddccbbaa 01000000 03040000 04 0705ac0209",
  ],
  [
    "heartbeatReply",
    raft({ type: "heartbeatReply", term: reign(5), barrier: 9 }),
    "51504601 ad2db316 1e000000 ffeeddccbbaa 01000000 03040000 05 070509",
  ],
  [
    "requestVote",
    raft({
      type: "requestVote",
      term: reign(6),
      preVote: true,
      lastIndex: at(300),
      lastTerm: reign(5),
      transfer: false,
    }),
    "51504601 ec6bf38e 22000000 ffeeddccbbaa 01000000 03040000 06 070601ac020500",
  ],
  [
    "voteReply",
    raft({ type: "voteReply", term: reign(6), preVote: false, granted: true }),
    "51504601 c70f433f 1f000000 ffeeddccbbaa 01000000 03040000 07 07060001",
  ],
  [
    "timeoutNow",
    raft({ type: "timeoutNow", term: reign(6) }),
    "51504601 fad8473a 1d000000 ffeeddccbbaa 01000000 03040000 08 0706",
  ],
  [
    "snapshotNeeded",
    raft({ type: "snapshotNeeded", term: reign(6), atLeast: at(250), commit: at(300), barrier: 9 }),
    "51504601 dd874d32 22000000 ffeeddccbbaa 01000000 03040000 09 0706fa01ac0209",
  ],
  [
    "prepare",
    paxos({ type: "prepare", ballot: reign(513), from: at(300) }),
    "51504601 eac66629 20000000 ffeeddccbbaa 01000000 03040000 10 078104ac02",
  ],
  [
    "promised",
    paxos({
      type: "promised",
      ballot: reign(513),
      from: at(300),
      through: at(310),
      last: at(310),
      start: at(250),
      chosen: at(299),
      accepted: { ballot: reign(257), freeFrom: at(298) },
      entries: [
        { index: at(300), term: reign(257), kind: "record", data: text("abc") },
        { index: at(304), term: reign(256), kind: "noop" },
        { index: at(305), term: reign(257), kind: "seal" },
      ],
    }),
    "51504601 f4efc0ed 3d000000 ffeeddccbbaa 01000000 03040000 11 078104ac02b602b602fa01ab028102aa020300018102036162630302800200048102",
  ],
  [
    "accept",
    paxos({
      type: "accept",
      ballot: reign(513),
      freeFrom: at(311),
      entries: [
        { index: at(311), term: reign(513), kind: "record", data: text("abc") },
        { index: at(312), term: reign(513), kind: "noop" },
      ],
      chosen: at(310),
      barrier: 9,
    }),
    "51504601 c22a7651 30000000 ffeeddccbbaa 01000000 03040000 12 078104b702b7020201810403616263028104b60209",
  ],
  [
    "accepted",
    paxos({ type: "accepted", ballot: reign(513), first: at(311), last: at(312), match: at(309), barrier: 9 }),
    "51504601 83c9ef35 25000000 ffeeddccbbaa 01000000 03040000 13 078104b702b802b50209",
  ],
  [
    "rejected",
    paxos({ type: "rejected", ballot: reign(257), promised: reign(513) }),
    "51504601 9407337f 20000000 ffeeddccbbaa 01000000 03040000 14 0781028104",
  ],
  [
    "chosen",
    paxos({ type: "chosen", ballot: reign(513), freeFrom: at(311), chosen: at(312) }),
    "51504601 7397ef8f 22000000 ffeeddccbbaa 01000000 03040000 15 078104b702b802",
  ],
  [
    "paxosHeartbeat",
    paxos({ type: "paxosHeartbeat", ballot: reign(513), freeFrom: at(311), chosen: at(312), number: 4, barrier: 9 }),
    "51504601 2f799bd8 24000000 ffeeddccbbaa 01000000 03040000 16 078104b702b8020409",
  ],
  [
    "paxosHeartbeatReply",
    paxos({
      type: "paxosHeartbeatReply",
      ballot: reign(513),
      number: 4,
      barrier: 9,
      match: at(312),
      received: at(313),
    }),
    "51504601 a64b6e1a 24000000 ffeeddccbbaa 01000000 03040000 17 0781040409b802b902",
  ],
  [
    "paxosSnapshotNeeded",
    paxos({
      type: "paxosSnapshotNeeded",
      ballot: reign(513),
      freeFrom: at(311),
      chosen: at(312),
      atLeast: at(250),
      number: 4,
      barrier: 9,
    }),
    "51504601 1363f69e 26000000 ffeeddccbbaa 01000000 03040000 18 078104b702b802fa010409",
  ],
  [
    "takeOver",
    paxos({ type: "takeOver", ballot: reign(513) }),
    "51504601 78e4222d 1e000000 ffeeddccbbaa 01000000 03040000 19 078104",
  ],
  [
    "electionRequest",
    paxos({ type: "electionRequest", round: 3 }),
    "51504601 6b5b8f55 1d000000 ffeeddccbbaa 01000000 03040000 1a 0703",
  ],
  [
    "electionReply",
    paxos({ type: "electionReply", round: 3, ballot: reign(512), leader: reign(513), happy: true }),
    "51504601 63d2b6b0 22000000 ffeeddccbbaa 01000000 03040000 1b 07038004810401",
  ],
  [
    "forward, append",
    {
      type: "forward",
      group: 7,
      term: reign(5),
      rpc: {
        kind: "call",
        ticket: 0x1234_5678_9abc,
        sequence: 130,
        body: { kind: "append", records: [text("abc"), text("")] },
      },
    },
    "51504601 f469c789 2d000000 ffeeddccbbaa 01000000 03040000 20 070501bc9a78563412820100020361626300",
  ],
  [
    "forward, seal",
    {
      type: "forward",
      group: 7,
      term: reign(5),
      rpc: { kind: "call", ticket: 3, sequence: 1, body: { kind: "seal" } },
    },
    "51504601 522465fb 26000000 ffeeddccbbaa 01000000 03040000 20 0705010300000000000101",
  ],
  [
    "forwardReply, proposed",
    {
      type: "forwardReply",
      group: 7,
      rpc: {
        kind: "reply",
        ticket: 3,
        sequence: 1,
        body: { kind: "proposed", term: reign(5), first: at(300), last: at(302) },
      },
    },
    "51504601 4ea7eec9 29000000 ffeeddccbbaa 01000000 03040000 21 0701030000000000010005ac0202",
  ],
  [
    "forwardReply, refused",
    {
      type: "forwardReply",
      group: 7,
      rpc: { kind: "reply", ticket: 3, sequence: 1, body: { kind: "refused", reason: "overloaded" } },
    },
    "51504601 158d90c8 26000000 ffeeddccbbaa 01000000 03040000 21 0701030000000000010101",
  ],
  [
    "forwardReply, missing",
    { type: "forwardReply", group: 7, rpc: { kind: "missing", ticket: 3, sequence: 2 } },
    "51504601 7d82fed3 24000000 ffeeddccbbaa 01000000 03040000 21 070303000000000002",
  ],
  [
    "barrier",
    { type: "barrier", group: 7, request: 1000, stream: 3 },
    "51504601 d837a67a 24000000 ffeeddccbbaa 01000000 03040000 22 07e807030000000000",
  ],
  [
    "barrierReply",
    { type: "barrierReply", group: 7, request: 1000, stream: 3, index: at(300), leader: id(2) },
    "51504601 b0c910b1 2b000000 ffeeddccbbaa 01000000 03040000 23 07e80703000000000001ac0202000000",
  ],
  [
    "barrierReply, not the leader",
    { type: "barrierReply", group: 7, request: 1000, stream: 3, index: undefined, leader: undefined },
    "51504601 3d3a5822 29000000 ffeeddccbbaa 01000000 03040000 23 07e8070300000000000000000000",
  ],
  [
    "checkpointed",
    { type: "checkpointed", group: 7, upTo: at(300) },
    "51504601 de3b2ae6 1e000000 ffeeddccbbaa 01000000 03040000 24 07ac02",
  ],
  ["join", { type: "join", group: 7 }, "51504601 e825aeb8 1c000000 ffeeddccbbaa 01000000 03040000 25 07"],
  [
    "groupMade",
    { type: "groupMade", group: 7, engine: "multi-paxos", members: [id(1), id(1027)], learners: [id(4)] },
    "51504601 6ef93759 2b000000 ffeeddccbbaa 01000000 03040000 2a 07010201000000030400000104000000",
  ],
  [
    "groupMadeReply",
    { type: "groupMadeReply", group: 7, ready: true },
    "51504601 e0b5289e 1d000000 ffeeddccbbaa 01000000 03040000 2b 0701",
  ],
  [
    "groupDropped",
    { type: "groupDropped", group: 7 },
    "51504601 a19e6c69 1c000000 ffeeddccbbaa 01000000 03040000 2c 07",
  ],
  [
    "quiesce",
    { type: "quiesce", group: 7, term: reign(5), attempt: 2, last: at(300) },
    "51504601 478f34f7 20000000 ffeeddccbbaa 01000000 03040000 2d 070502ac02",
  ],
  [
    "quiesceReply",
    { type: "quiesceReply", group: 7, term: reign(5), attempt: 2 },
    "51504601 1adc52f6 1e000000 ffeeddccbbaa 01000000 03040000 2e 070502",
  ],
  ["wake", { type: "wake", group: 7 }, "51504601 62cd4142 1c000000 ffeeddccbbaa 01000000 03040000 2f 07"],
  [
    "nodeHeartbeat",
    { type: "nodeHeartbeat", incarnation: 5 },
    "51504601 4742ba54 21000000 ffeeddccbbaa 01000000 03040000 30 050000000000",
  ],
  [
    "wallTime",
    { type: "wallTime", wallMs: 1_700_000_000_000 },
    "51504601 1fa785f4 21000000 ffeeddccbbaa 01000000 03040000 41 80d095ffbc31",
  ],
  [
    "links",
    { type: "links", hears: [id(2), id(1027)], reaches: [id(2)] },
    "51504601 6bbf0d19 29000000 ffeeddccbbaa 01000000 03040000 31 02020000000304000001 02000000",
  ],
  [
    "serviceBatch",
    { type: "serviceBatch", shard: 3, log: 7, batch: Uint8Array.of(1, 2), token: Uint8Array.of(9) },
    "51504601 222a3c3c 28000000 ffeeddccbbaa 01000000 03040000 42 03000000070000000201020109",
  ],
  [
    "serviceAppend",
    {
      type: "serviceAppend",
      shard: 3,
      log: 7,
      rpc: { kind: "call", ticket: 5, sequence: 2, body: [Uint8Array.of(1, 2)] },
    },
    "51504601 d1cc2816 2f000000 ffeeddccbbaa 01000000 03040000 3d 0300000007000000010500000000000201020102",
  ],
  [
    "serviceAppendReply",
    {
      type: "serviceAppendReply",
      shard: 3,
      log: 7,
      rpc: { kind: "reply", ticket: 5, sequence: 2, body: { kind: "appended", first: 3, last: 4 } },
    },
    "51504601 2afbfb01 2e000000 ffeeddccbbaa 01000000 03040000 3e 03000000070000000105000000000002000304",
  ],
  [
    "serviceAppendReply, refused",
    { type: "serviceAppendReply", shard: 3, log: 7, rpc: { kind: "refused", ticket: 5, sequence: 2 } },
    "51504601 bde87d2f 2b000000 ffeeddccbbaa 01000000 03040000 3e 03000000070000000405000000000002",
  ],
  [
    "shardRequest, open",
    { type: "shardRequest", shard: 7, rpc: { kind: "open", nonce: 9 } },
    "51504601 5fb6f5e3 26000000 ffeeddccbbaa 01000000 03040000 48 0700000000090000000000",
  ],
  [
    "shardRequest",
    { type: "shardRequest", shard: 7, rpc: { kind: "call", ticket: 5, sequence: 300, body: Uint8Array.of(1, 2) } },
    "51504601 8daa9575 2b000000 ffeeddccbbaa 01000000 03040000 48 0700000001050000000000ac02020102",
  ],
  [
    "events",
    { type: "events", shard: 0, body: Uint8Array.of(2, 9) },
    "51504601 50ed0402 22000000 ffeeddccbbaa 01000000 03040000 50 00000000020209",
  ],
  [
    "patch",
    { type: "patch", shard: 0, body: Uint8Array.of(2, 9) },
    "51504601 b3c07fef 22000000 ffeeddccbbaa 01000000 03040000 4a 00000000020209",
  ],
  [
    "shardReply, opened",
    { type: "shardReply", shard: 7, rpc: { kind: "opened", nonce: 9, ticket: 5 } },
    "51504601 4e572ef7 2c000000 ffeeddccbbaa 01000000 03040000 49 0700000000090000000000050000000000",
  ],
  [
    "shardReply, expired",
    { type: "shardReply", shard: 7, rpc: { kind: "expired", ticket: 5 } },
    "51504601 622b0d98 26000000 ffeeddccbbaa 01000000 03040000 49 0700000002050000000000",
  ],
  [
    "shardReply",
    {
      type: "shardReply",
      shard: 7,
      rpc: { kind: "reply", ticket: 5, sequence: 300, body: { totalBytes: 9, offset: 4, data: Uint8Array.of(1, 2) } },
    },
    "51504601 4ca4cc2d 2d000000 ffeeddccbbaa 01000000 03040000 49 0700000001050000000000ac020904020102",
  ],
  [
    "stored",
    { type: "stored", shard: 7, upTo: 5, releasedUpTo: 4, isServing: true },
    "51504601 1b5f291d 22000000 ffeeddccbbaa 01000000 03040000 3c 07000000050401",
  ],
  [
    "diskWatermark",
    { type: "diskWatermark", starts: 3, tag: 5, frames: 300, follows: 4 },
    "51504601 0de5e26f 2a000000 ffeeddccbbaa 01000000 03040000 3f 03050000000000ac02040000000000",
  ],
  [
    "diskWatermarkSeen",
    { type: "diskWatermarkSeen", starts: 3, tag: 5, frames: 300, alone: true },
    "51504601 d3c6235d 25000000 ffeeddccbbaa 01000000 03040000 40 03050000000000ac0201",
  ],
  [
    "snapshotRequest",
    {
      type: "snapshotRequest",
      shard: 7,
      transfer: 5,
      atLeast: 250,
      position: 300,
      totalBytes: 4096,
      checksum: 0xdead_beef,
      offset: 1024,
    },
    "51504601 c6b68839 31000000 ffeeddccbbaa 01000000 03040000 26 07000000050000000000fa01ac028020efbeadde8008",
  ],
  [
    "snapshotChunk",
    {
      type: "snapshotChunk",
      shard: 7,
      transfer: 5,
      position: 300,
      totalBytes: 4096,
      checksum: 0xdead_beef,
      logStart: text("start"),
      offset: 1024,
      data: text("chunk"),
    },
    "51504601 863e6710 3b000000 ffeeddccbbaa 01000000 03040000 27 07000000050000000000ac028020efbeadde0573746172748008056368756e6b",
  ],
  [
    "snapshotRefused",
    { type: "snapshotRefused", shard: 7, transfer: 5, reason: "unavailable" },
    "51504601 ae9497c9 26000000 ffeeddccbbaa 01000000 03040000 28 0700000005000000000001",
  ],
  [
    "stateHash",
    {
      type: "stateHash",
      shard: 7,
      incarnation: 12,
      hashes: [
        { position: 299, hash: "0123456789abcdef" },
        { position: 300, hash: "00000000ffffffff" },
      ],
    },
    "51504601 6ac059ec 38000000 ffeeddccbbaa 01000000 03040000 29 070000000c00000002ab0267452301efcdab89ac0200000000ffffffff",
  ],
];

export interface SampleFrame {
  readonly name: string;
  readonly frame: PeerFrame;
  readonly hex: string;
}

export const sampleFrames: readonly SampleFrame[] = sampleMessages.map(([name, message, hex]) => ({
  name,
  frame: { cluster: 0xaabb_ccdd_eeff, from: id(1), to: id(1027), message },
  hex,
}));
