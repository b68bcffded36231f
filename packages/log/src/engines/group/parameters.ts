/** The parameters that a chain stores for a segment kept by a group, as JSON text: `{"group":7,"members":[1,2,3]}`. */
import { type LogIndex, type MemberId, membersMax, votersMax } from "@quipu/consensus";
import { invariant, QuipuError } from "@quipu/core";

export interface GroupParameters {
  /** From 1, below 2^32; never reused in the cluster. */
  readonly group: number;
  /** The initial voters, ascending. If empty, every node that opens the group has to join it (Raft). */
  readonly members: readonly MemberId[];
  /** The initial learners, ascending. Absent if there are none. */
  readonly learners?: readonly MemberId[];
  /** Each initial member already has the state up to this position; the log continues above it. */
  readonly after?: LogIndex;
}

const u32Max = 0xffff_ffff;

export function encodeGroupParameters(parameters: GroupParameters): string {
  const fault = parametersFault(parameters);
  invariant(fault === undefined, `invalid group parameters: ${fault}`);
  const { group, members, learners = [], after } = parameters;
  return JSON.stringify({
    group,
    members,
    ...(learners.length > 0 && { learners }),
    ...(after !== undefined && { after }),
  });
}

/** Throws LOG_CORRUPT if {@link encodeGroupParameters} did not produce `text`. */
export function decodeGroupParameters(text: string): GroupParameters {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (error) {
    throw new QuipuError("LOG_CORRUPT", `invalid group parameters: not JSON: ${text}`, { cause: error });
  }
  const fault = typeof value === "object" && value !== null ? parametersFault(value) : "not an object";
  if (fault !== undefined) throw new QuipuError("LOG_CORRUPT", `invalid group parameters: ${fault}: ${text}`);
  const { group, members, learners, after } = value as GroupParameters;
  return { group, members, ...(learners !== undefined && { learners }), ...(after !== undefined && { after }) };
}

function parametersFault(value: { readonly [Name in keyof GroupParameters]?: unknown }): string | undefined {
  const { group, members, learners = [], after } = value;
  if (!isWhole(group, 1, Number.MAX_SAFE_INTEGER)) return "the group number is invalid";
  if (after !== undefined && !isWhole(after, 0, Number.MAX_SAFE_INTEGER)) return "the start position is invalid";
  if (!Array.isArray(members) || members.length > votersMax) return "the list of members is invalid";
  if (!Array.isArray(learners) || members.length + learners.length > membersMax)
    return "the list of learners is invalid";
  if (learners.some((learner) => members.includes(learner))) return "a learner is also a voter";
  return membersFault(members) ?? membersFault(learners);
}

function membersFault(members: readonly unknown[]): string | undefined {
  for (const [index, member] of members.entries()) {
    if (!isWhole(member, 1, u32Max)) return "a member is invalid";
    if (index > 0 && member <= (members[index - 1] as number)) return "the members are not in ascending order";
  }
  return undefined;
}

function isWhole(value: unknown, min: number, max: number): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= min && value <= max;
}
