/** The parts of the old builds that a migration uses. An optional member is one that the earlier builds lack. */
import type { ByteReader, ByteWriter, Int64 } from "@quipu/core";
import type { OutcomeValue, Position, Rule, Window } from "@quipu/state";
import type { Digest } from "@quipu/tables/common/hash";
import type { KeyName } from "@quipu/tables/common/keys";
import type { KeyRule } from "@quipu/tables/rules/key-rule";
import type { EarlierRetention } from "@quipu/tables/rules/rule-history";

/** A table whose entries have ids below `idLimit`. */
export interface OldTable {
  readonly idLimit: number;
  isPresent(id: number): boolean;
}

export function* idsOf(table: OldTable): Generator<number, void> {
  for (let id = 0; id < table.idLimit; id++) if (table.isPresent(id)) yield id;
}

export interface OldGrant {
  readonly id: Uint8Array;
  readonly amount: number;
  readonly left: number;
  readonly endsAtMs: number;
  readonly hasEnded: boolean;
}

export interface OldContent {
  readonly value: Int64 | Uint8Array;
  readonly expiresAtMs: number;
  /** The counter's own bounds. 5c64e61b has key rules instead. */
  readonly minimum?: Int64 | null;
  readonly maximum?: Int64 | null;
  readonly heldMark?: Position | null;
  readonly warned?: number;
  readonly ordinal?: number;
  readonly grants?: object | null;
  readonly collection?: { readonly type: "hash" | "set" | "zset" } | null;
}

export type OldKeyRule = KeyRule & { readonly fromDay?: number | undefined };

interface OldCounters extends OldTable {
  find(database: number, key: Uint8Array): number;
  database(id: number): number;
  key(id: number): Uint8Array;
  content(id: number): OldContent;
  readonly fields?: { ownerOf(id: number): number; isLeft(id: number): boolean; isHash?(id: number): boolean };
  readonly keyRules?: { get(database: number, key: Uint8Array): OldKeyRule };
  readonly rules?: {
    readonly list: { readonly version: number; readonly rules: readonly Rule[] };
    readonly earlierRetention: EarlierRetention;
    find(database: number, key: Uint8Array): { readonly window: Window | null };
    inherited?(database: number, key: Uint8Array): { readonly window: Window | null };
  };
}

export interface OldAmount {
  readonly key: Uint8Array;
  readonly delta: Int64;
  readonly mark: Position | null;
  readonly windowEndMs?: number;
  readonly afterGrantMs?: number;
}

export interface OldHoldContent {
  readonly owner: Uint8Array | null;
  readonly amounts: readonly OldAmount[];
  readonly spread:
    | null
    | { readonly type: "part"; readonly primary?: Uint8Array; readonly anchor?: Uint8Array }
    | {
        readonly type: "primary" | "anchor";
        readonly places: readonly number[];
        readonly parts: readonly { key: Uint8Array; places: readonly number[]; counters: readonly Uint8Array[] }[];
      };
}

/** A hold, or the receipt of a grant. Its `state` has the numbers of today. */
export interface OldHold {
  readonly state: number;
  readonly user: Uint8Array;
  readonly openedAtMs: number;
  readonly endsAtMs: number;
  readonly granted: number;
  readonly content: () => OldHoldContent;
}

interface OldHolds extends OldTable {
  find(database: number, name: Uint8Array): number;
  database(id: number): number;
  name(id: number): Uint8Array;
  state(id: number): number;
  openedAtMs(id: number): number;
  endsAtMs(id: number): number;
  content(id: number): OldHoldContent;
  fingerprintOf(id: number): Digest;
  found?(id: number): OldHold;
  moveClosed?(): void;
  readonly closed?: { find(database: number, name: Uint8Array): OldHold | undefined };
}

/** A table of entries that expire. Their store keys are a prefix, a slot (big-endian), a database and a name. */
interface OldExpiringTable extends OldTable {
  readonly expiry: { timeOf(id: number): number };
  storeKey(id: number): Uint8Array;
}

export interface OldReply {
  readonly fingerprint: Digest;
  readonly outcome: OutcomeValue;
  readonly description: OutcomeValue | undefined;
}

/** The idempotency keys of the builds that had all of them in memory. A store value begins with the fingerprint. */
export interface OldReplyTable extends OldExpiringTable {
  storeValue(id: number): Uint8Array;
  outcome(id: number): OutcomeValue;
  description?(id: number): OutcomeValue | undefined;
}

export interface OldRetainedReplies {
  find(slot: number, id: Uint8Array, start: number, end: number): OldReply | undefined;
}

export interface OldCursor {
  readonly prefix: number;
  readonly slot: number;
  readonly bytes: Uint8Array;
  readonly keyStart: number;
  readonly keyEnd: number;
}

export interface OldTransactionId {
  readonly node: number;
  readonly incarnation: number;
  readonly number: number;
  readonly primarySlot?: number;
  readonly anchorSlot?: number;
}

export interface PlacedOutcome {
  readonly place: number;
  readonly outcome: OutcomeValue;
}

export interface OldOnce {
  readonly fingerprint: Digest;
}

export interface OldBranch {
  readonly transaction: OldTransactionId;
  readonly state: "prepared" | "committed" | "aborted";
  readonly decidedAtMs: number;
  readonly accepted: { readonly attempt: number; readonly commit: boolean } | null;
  readonly head: {
    readonly deadlineMs: number;
    readonly participants: readonly number[];
    readonly once: OldOnce | null;
  };
}

interface OldCommitment {
  readonly transaction: OldTransactionId;
  readonly decidedAtMs: number;
  readonly outcomes: readonly PlacedOutcome[];
  readonly once: OldOnce | null;
}

export interface OldState {
  readonly logTimeMs: number;
  readonly limits: { readonly holdRetentionMs?: number };
  readonly counters: OldCounters;
  readonly sessions: OldExpiringTable;
  readonly idempotency: OldReplyTable | OldRetainedReplies;
  readonly decisions: { readonly commitments: { values(): Iterable<OldCommitment> } };
  /** Called `parts` in f026acd. */
  readonly branches?: { all(): Iterable<OldBranch> };
  readonly parts?: { all(): Iterable<OldBranch> };
  readonly holds?: OldHolds;
  readonly fencingTokens?: { highest(slot: number): number };
  readonly scripts?: { readonly entries: { items(): Iterable<{ source: Uint8Array; owner?: string | undefined }> } };
  readonly warnings?: {
    readonly deliveredUpTo: Position;
    after(position: Position): readonly (KeyName & { readonly end: "below" | "above" })[];
  };
  readonly retained?: {
    eachInMemory(visit: (cursor: OldCursor) => void): void;
    find(prefix: number, slot: number, name: Uint8Array, start: number, end: number): { endMs: number } | undefined;
  };
  readonly budget?: { begin(steps?: number): void };
  noteOverdue?(): void;
}

interface OldSlots {
  has(slot: number): boolean;
}

export interface OldMachine {
  readonly state: OldState;
  readonly appliedLsn: number;
  readonly epoch?: number;
  readonly slots?: OldSlots | undefined;
  apply(position: number, record: Uint8Array): unknown;
  stateHash(): string;
  abandonMerge?(): void;
}

/** One node's copy of a shard, at the end of that node's log. */
export interface OldShard {
  readonly shard: number;
  readonly machine: OldMachine;
  /** Everything up to this position is known to be committed. */
  readonly storedPosition: number;
  /** Set if the log continues somewhere else: on another node ("local"), or in a service. */
  readonly missing: { readonly engine: string; readonly end: number | undefined } | undefined;
  readonly store?: object;
  readonly claim?: { readonly slots: OldSlots };
}

export interface OldRecovery {
  readonly node: number;
  readonly shards: readonly OldShard[];
  readonly elsewhere?: readonly { readonly shard: number }[];
  readonly oldVoters: readonly number[];
  readonly inherited?: { readonly registry?: { readonly nodes: readonly OldNode[] } };
}

export interface OldNode {
  readonly node: number;
  readonly name: string;
}

/** A command or an operation. */
export type OldCommand = { readonly type: string } & Readonly<Record<string, unknown>>;

/** etcd or ZooKeeper, under one prefix. */
export interface OldService {
  readonly blobs: object;
  readonly registers: {
    get(key: string): Promise<{ readonly version: number; readonly value: Uint8Array } | undefined>;
  };
  openLog(name: string): Promise<{
    head(): Promise<{ readonly firstBatch: number; readonly nextBatch: number; readonly tail: number }>;
    read(from: number, bytesMax: number): Promise<readonly Uint8Array[]>;
  }>;
}

type OldManifest = Readonly<Record<"totalBytes" | "chunkBytes" | "checksum", number>>;

/** What f026acd reads a service with. */
export interface OldServiceCode {
  readServiceSettings(read: (name: string) => string | undefined): object;
  readonly ServiceEngines: new (options: object) => {
    service(engine: string): Promise<OldService>;
    serviceOf(segment: object): Promise<OldService>;
    close(): Promise<void>;
  };
  readonly EtcdClient: {
    readonly prototype: {
      call: (
        kind: string,
        path: string,
        body: { readonly success?: readonly object[] | undefined },
      ) => Promise<unknown>;
    };
  };
  /** The client of ZooKeeper. */
  readonly Client: { readonly prototype: Record<"transactSurely" | "createSurely", () => Promise<unknown>> };
  readonly SnapshotRepository: new (options: object) => {
    newest(atLeast: number): Promise<{ readonly id: string; readonly manifest: OldManifest } | undefined>;
    chunk(id: string, manifest: OldManifest, offset: number): Promise<Uint8Array | undefined>;
  };
  loadSnapshot(snapshot: object, machine: OldMachine, options: object): Promise<void>;
  decodeChain(
    key: string,
    version: number,
    bytes: Uint8Array,
  ): { readonly segments: readonly { readonly base: number; readonly parameters: string }[] };
  checksumSeed(log: string): number;
  decodeBatch(bytes: Uint8Array, seed: number): { readonly first: number; readonly records: readonly Uint8Array[] };
  readRecordId(record: Uint8Array): object | undefined;
}

/** The exports of the modules that builds.ts lists. */
export interface OldCode extends OldServiceCode {
  takeDataDirectory(directory: string): Promise<{ readonly store: object; release(): Promise<void> }>;
  nodePorts(warn: () => void): { readonly clock: object; openDisk(directory: string): object };
  readonly CryptoRandom: new () => object;
  readonly CounterMachine: (new (options: object) => OldMachine) & { readonly prototype: OldMachine };
  readonly ByteWriter: new () => ByteWriter;
  readonly ByteReader: new () => ByteReader;
  readonly errorNumbers: Readonly<Record<string, number>>;
  recoverCluster(options: object): Promise<OldRecovery>;
  segmentNumber(name: string): number | undefined;
  readFrameHeader(bytes: Uint8Array, view: DataView, at: number): { readonly lengthBytes: number } | undefined;
  openFrameBody(bytes: Uint8Array, view: DataView, at: number, header: object): boolean;
  paddedBytes(lengthBytes: number): number;
  forEachEntry(
    bytes: Uint8Array,
    view: DataView,
    at: number,
    lengthBytes: number,
    checksEntries: boolean,
    visit: (entry: { readonly payload: Uint8Array }) => void,
  ): boolean;
  decodeEntry(index: number, bytes: Uint8Array): { readonly data?: Uint8Array } | undefined;
  decodeJournalRecord(bytes: Uint8Array): { readonly entry?: { readonly data?: Uint8Array } } | undefined;
  nodeOf(member: number): number;
  writeCommand(writer: ByteWriter, command: OldCommand): void;
  fingerprintOf(command: OldCommand): Digest;
  applyFinish(state: OldState, step: object): { readonly outcomes?: readonly PlacedOutcome[] };
  storeReply(state: OldState, transaction: OldTransactionId, once: OldOnce, reply: OutcomeValue): void;

  // Not in f026acd.
  readonly commandsOf?: (record: Uint8Array) => readonly OldCommand[];
  readonly isOverdue?: (state: OldState, id: number) => boolean;
  readonly expiresAt?: (state: OldState, id: number) => number;
  makeReplies(plans: readonly object[], outcomes: readonly OutcomeValue[]): readonly OutcomeValue[];
  fieldOf(name: Uint8Array): Uint8Array;

  // Only in 5c64e61b.
  listGrants(stored: object): readonly OldGrant[];
  readRetained(
    store: unknown,
    machine: OldMachine,
    visit: (cursor: OldCursor) => void,
    pause: () => unknown,
  ): Promise<void>;
  readonly SortedSet: new (
    state: OldState,
    name: KeyName,
    type: "set" | "zset",
  ) => {
    readonly size: number;
    each(from: number, to: number, visit: (member: Uint8Array, score: number) => void): void;
  };

  // Only in f026acd.
  readonly RecordHeader: new () => {
    readonly commandCount: number;
    read(reader: ByteReader, levelMax: number): boolean;
  };
  readCommand(reader: ByteReader): OldCommand;
  loadMachine(store: object, machine: OldMachine): Promise<void>;
  openNodeLogFiles(options: object): Promise<{
    readonly wal: object;
    readonly segments: readonly { readonly engine: string; readonly parameters: string }[];
  }>;
  replayShard(log: object, segments: readonly object[], machine: OldMachine): Promise<Pick<OldShard, "missing">>;
}
