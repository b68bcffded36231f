/**
 * Encoding of the data that a group stores beside its log: configuration, log start, hard state. A group state is
 * stored as the hard state of the write-ahead log, so all of it changes at once.
 */
import {
  type Configuration,
  type HardState,
  type LogIndex,
  type LogStart,
  membersMax,
  votersMax,
} from "@quipu/consensus";
import { ByteReader, ByteWriter, type Codec, codec, invariant, type QuipuError, versionError } from "@quipu/core";
import {
  decodeWhole,
  index,
  maybeMember,
  members,
  outOfBounds,
  positive,
  refuse,
  term as termCodec,
} from "./fields.ts";
import { groupStateBytesMax } from "./peer-limits.ts";

/** The consensus cores of groups. Positions in this list are on the wire: only append. */
export const groupEngines = ["raft", "multi-paxos"] as const;
export type GroupEngine = (typeof groupEngines)[number];

export interface GroupState {
  readonly engine: GroupEngine;
  readonly hardState: HardState;
  readonly start: LogStart;
}

/** First byte of a log start, which is stored on disk: lets newer code recognize the format. */
const startVersion = 1;

/** First byte of a group state: its engine and format version. Never reuse a number. */
const stateVersions: Readonly<Record<GroupEngine, number>> = { raft: 1, "multi-paxos": 2 };

const memberBytes = 4;

export const configurationCodec: Codec<Configuration> = codec.checked(
  codec.struct<Configuration>({ voters: members, outgoing: members, learners: members, learnersNext: members }),
  configurationFault,
);

/**
 * Upper bound for the size of an encoded configuration: only outgoing voters can be in a second list, and
 * the lengths take 8 bytes.
 */
export const configurationBytesMax: number = 8 + memberBytes * (membersMax + votersMax);

/** Returns a description of the rule that the configuration violates, or undefined if it is valid. */
function configurationFault(configuration: Configuration): string | undefined {
  const { voters, outgoing, learners, learnersNext } = configuration;
  const everybody = new Set([...voters, ...outgoing, ...learners]);
  if (everybody.size > membersMax) return `${everybody.size} members, limit ${membersMax}`;
  const half = Math.max(voters.length, outgoing.length);
  if (half > votersMax) return `${half} voters, limit ${votersMax}`;
  if (learners.some((member) => voters.includes(member) || outgoing.includes(member)))
    return "a learner that is also a voter";
  if (learnersNext.some((member) => !outgoing.includes(member)))
    return "a future learner that is not an outgoing voter";
  if (learnersNext.some((member) => voters.includes(member))) return "a future learner that stays a voter";
  return undefined;
}

const startCodec = codec.checked(
  codec.struct<LogStart>({ index, term: termCodec, configuration: configurationCodec }),
  (start) => (start.index === 0) !== (start.term === 0) && `term ${start.term} at index ${start.index}`,
);

function readHardState(reader: ByteReader, engine: GroupEngine): HardState {
  const term = termCodec.read(reader);
  if (engine === "raft") return { term, vote: maybeMember.read(reader) };
  const chosen = index.read(reader);
  const ballot = termCodec.read(reader);
  if (ballot > term) refuse(`accepted in ballot ${ballot}, after ${term}`);
  const accepted = ballot === 0 ? undefined : { ballot, freeFrom: positive.read(reader) as LogIndex };
  return { term, vote: undefined, ...(accepted && { accepted }), ...(chosen !== 0 && { chosen }) };
}

function writeHardState(writer: ByteWriter, engine: GroupEngine, hardState: HardState): void {
  const { term, vote, accepted, chosen } = hardState;
  writer.varint(term);
  if (engine === "raft") {
    if (accepted !== undefined) outOfBounds("accepted ballot of a Raft group", accepted.ballot);
    if (chosen !== undefined) outOfBounds("chosen slot of a Raft group", chosen);
    maybeMember.write(writer, vote);
    return;
  }
  if (vote !== undefined) outOfBounds("vote in a Multi-Paxos group", vote);
  writer.varint(chosen ?? 0);
  writer.varint(accepted?.ballot ?? 0);
  if (accepted === undefined) return;
  if (accepted.ballot === 0 || accepted.ballot > term) outOfBounds("accepted ballot", accepted.ballot);
  positive.write(writer, accepted.freeFrom);
}

const sharedReader = new ByteReader();

/** Encodes a group state in at most {@link groupStateBytesMax} bytes. */
export function encodeGroupState(state: GroupState): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(stateVersions[state.engine]);
  writeHardState(writer, state.engine, state.hardState);
  startCodec.write(writer, state.start);
  invariant(writer.length <= groupStateBytesMax, `group state of ${writer.length} bytes`);
  return writer.bytes();
}

/** Undefined unless {@link encodeGroupState} could have produced `bytes`. The result does not refer to `bytes`. */
export function decodeGroupState(bytes: Uint8Array): GroupState | undefined {
  return decodeWhole(bytes, sharedReader, (reader) => {
    const version = reader.u8();
    const engine = groupEngines.find((name) => stateVersions[name] === version) ?? refuse(`version ${version}`);
    return { engine, hardState: readHardState(reader, engine), start: startCodec.read(reader) };
  });
}

/** Returns VERSION_TOO_OLD if a later version has encoded this group state or log start, which is then no damage. */
export function laterFormatError(what: "state" | "log start", bytes: Uint8Array): QuipuError | undefined {
  const max = what === "state" ? Math.max(...Object.values(stateVersions)) : startVersion;
  return versionError(`a consensus group's ${what} has format`, bytes[0] ?? 0, { min: 0, max });
}

/** Describes where a group's log continues, for `SnapshotChunk.logStart`. */
export function encodeLogStart(start: LogStart): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(startVersion);
  startCodec.write(writer, start);
  return writer.bytes();
}

/** Undefined unless {@link encodeLogStart} could have produced `bytes`. The result does not refer to `bytes`. */
export function decodeLogStart(bytes: Uint8Array): LogStart | undefined {
  return decodeWhole(bytes, sharedReader, (reader) => {
    const version = reader.u8();
    if (version !== startVersion) refuse(`version ${version}`);
    return startCodec.read(reader);
  });
}
