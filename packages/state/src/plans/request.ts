/** The fields of the operations that decide, and the checks that need no counter. */
import { codec, type ErrorCode } from "@quipu/core";
import { bytesOrNull, keyFields, userNameCodec } from "@quipu/tables/common/codec-fields";
import type { PlanProblem } from "@quipu/tables/common/error-detail";
import { failure, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { type Attribute, attributesCodec } from "@quipu/tables/holds/pass";
import type { Book, BookLimit, BookPlan } from "@quipu/tables/rules/book";
import { planLimits, sizeCodec } from "@quipu/tables/rules/plans";

const { varint, flag } = codec;

/** What a request says about one meter. Null is an amount that it does not give. */
export interface Demand {
  readonly name: Uint8Array;
  /** Booked at the admission. */
  readonly known: number | null;
  /** The total that the pass may use besides. */
  readonly estimate: number | null;
  /** The total that it has used of that. */
  readonly used: number | null;
}

export const demandsCodec = codec.list(
  codec.struct<Demand>({ name: codec.bytes, known: sizeCodec, estimate: sizeCodec, used: sizeCodec }),
  planLimits.metersMax,
);

/** The answer of the shared limits, which a node has asked first (shared-steps.ts). */
const sharedAnswerCodec = codec.struct({
  /** Its ticket may be given back after this log time, so the operation must not be applied later. */
  untilMs: varint,
  /** The revision of the pass for which the ticket was taken, or 0 for a new pass. */
  revision: varint,
  isRefused: flag,
  /** The numbers of unenforced limits that would have refused. */
  wouldRefuse: codec.list(varint, planLimits.limitsOfPlanMax),
});

export type SharedAnswer = codec.ValueOf<typeof sharedAnswerCodec>;

/** `key` is the name of the customer. */
const decisionFields = {
  ...keyFields,
  meters: demandsCodec,
  attributes: attributesCodec,
  /** The time at which the id was first sent, or null. */
  bornAtMs: codec.nullable(varint),
  lifetimeMs: varint,
  /** The user toward whose limits the pass counts. */
  user: codec.optional(userNameCodec),
  shared: codec.optional(sharedAnswerCodec),
};

export const admitFields = {
  ...decisionFields,
  /** Null if the request is over with its admission, and is not remembered. */
  id: bytesOrNull,
  /** Set if nobody will finish the request although it has an id: a node gives one for shared limits and for proxies. */
  isMomentary: codec.optional(codec.oneOf([true])),
  /** Set for a lease, which has only estimates. */
  isLease: codec.optional(codec.oneOf([true])),
};

export type Admit = { readonly type: "admit" } & codec.ValueOf<typeof admitFields>;

export const reportFields = {
  ...decisionFields,
  id: codec.bytes,
  /** Only nodes send "lapse", for a lease that is overdue. */
  step: codec.oneOf(["renew", "finish", "cancel", "lapse"]),
  /** Set if an unknown id was admitted from a lease, and not during an outage. Its usage then counts against rates. */
  isLocal: codec.optional(codec.oneOf([true])),
};

export type Report = { readonly type: "report" } & codec.ValueOf<typeof reportFields>;

export function planFailure(code: ErrorCode, problem: PlanProblem, name: Uint8Array): OutcomeValue {
  return failure(code, { type: "plan", problem, name: refusedName(name) });
}

const invalid = (problem: PlanProblem, name: Uint8Array): OutcomeValue =>
  planFailure("INVALID_ARGUMENT", problem, name);

export const isSame = (left: Uint8Array, right: Uint8Array): boolean =>
  left.length === right.length && compareBytes(left, right) === 0;

/** Returns the first item with this name. */
export function named<Item extends { readonly name: Uint8Array }>(
  items: readonly Item[],
  name: Uint8Array,
): Item | undefined {
  for (const item of items) if (isSame(item.name, name)) return item;
  return undefined;
}

/** True if `bytes[start, end)` can be a customer or the value of an attribute: no other one can then have its keys. */
export function isValue(bytes: Uint8Array, start: number = 0, end: number = bytes.length): boolean {
  if (end <= start || end - start > planLimits.valueBytesMax) return false;
  for (let at = start; at < end; at++) {
    const byte = bytes[at];
    if (byte === 0x7b || byte === 0x7d || byte === 0x3a) return false; // { } :
  }
  return true;
}

/** Returns the error if the words of a decision are wrong in themselves, or name a meter that no limit has. */
export function refusalOfRequest(book: Book, request: Admit | Report): OutcomeValue | undefined {
  const { id, meters, attributes, lifetimeMs } = request;
  if (id !== null && (id.length === 0 || id.length > planLimits.idBytesMax)) return invalid("badId", id);
  const isLease = request.type === "admit" && request.isLease === true;
  if (isLease && (id === null || meters.length === 0)) return failure("INVALID_ARGUMENT");
  if (lifetimeMs === 0 || lifetimeMs > planLimits.lifetimeMaxMs) return failure("INVALID_ARGUMENT");
  for (const meter of meters) {
    const { name, estimate, used } = meter;
    if (!book.meters.some((each) => isSame(each, name))) return invalid("unknownMeter", name);
    if (named(meters, name) !== meter) return invalid("namedTwice", name);
    if (request.type === "report") continue;
    if (used !== null || (isLease && meter.known !== null)) return failure("INVALID_ARGUMENT");
    if (estimate !== null && (id === null || request.isMomentary === true)) return invalid("needsId", name);
  }
  return refusalOfAttributes(attributes);
}

/** The longest name of an attribute. */
const nameBytesMax = 32;

export function refusalOfAttributes(attributes: readonly Attribute[]): OutcomeValue | undefined {
  for (const attribute of attributes) {
    const { name, value } = attribute;
    if (!isValue(value) || name.length > nameBytesMax) return invalid("badAttribute", name);
    if (named(attributes, name) !== attribute) return invalid("namedTwice", name);
  }
  return undefined;
}

/** Returns the error if a limit of the plan needs an attribute that is not given. */
export function refusalOfMissing(
  book: Book,
  plan: BookPlan,
  attributes: readonly Attribute[],
): OutcomeValue | undefined {
  for (const terms of plan.terms) {
    const { perBytes } = book.limits.get(terms.limit) as BookLimit;
    if (perBytes.length > 0 && named(attributes, perBytes) === undefined) return invalid("missingAttribute", perBytes);
  }
  return undefined;
}
