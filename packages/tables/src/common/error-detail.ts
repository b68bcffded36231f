/** The details of errors, and their encoding. */
import { codec } from "@quipu/core";

/** The reasons to refuse a grant, or the RENAME of a counter that has one. */
const grantProblems = ["ended", "tooLong", "rule", "tooMany", "tooMuch", "rename", "expires", "startsLate"] as const;
export type GrantProblem = (typeof grantProblems)[number];

/** The reasons to refuse a command on a customer, or a hold on a key with too many closed windows. */
const customerProblems = [
  "noWindows",
  "tooShort",
  "tooManyWindows",
  "onlyUp",
  "busy",
  "longerName",
  "tooLarge",
  "justClosed",
] as const;
export type CustomerProblem = (typeof customerProblems)[number];

/** The reasons to refuse a command on a hash, set or sorted set that have a text of their own. */
const collectionProblems = ["integer", "float", "score", "bounded", "full", "longMember", "rename", "rate"] as const;
export type CollectionProblem = (typeof collectionProblems)[number];

/** The reasons to refuse a command on the plan of a customer. */
const planProblems = [
  "badCustomer",
  "noPlans",
  "noPlan",
  "unknownPlan",
  "badId",
  "needsId",
  "unknownMeter",
  "namedTwice",
  "badAttribute",
  "missingAttribute",
  "noCounter",
  "tooLarge",
  "futureTime",
] as const;
export type PlanProblem = (typeof planProblems)[number];

const { copiedBytes: copied } = codec;

export const detailCodec = codec.union("type", {
  /**
   * The counter has too little left (`end` 0) or is too full (`end` 1). `held` is what open holds have reserved towards
   * that end, and `available` what is left besides. A time is 0 if there is no hold, or no window.
   */
  counter: [
    1,
    {
      key: copied,
      field: codec.optional(copied),
      end: codec.oneOf([0, 1]),
      value: codec.int64,
      held: codec.int64,
      available: codec.int64,
      holdEndMs: codec.varint,
      windowEndMs: codec.varint,
    },
  ],
  /** The counter does not exist any more, so hold `id` holds nothing of it. */
  goneCounter: [2, { id: copied, key: copied }],
  openHolds: [4, { key: copied, count: codec.varint }],
  hold: [5, { id: copied }],
  spreadHold: [6, { id: copied }],
  forbiddenHold: [7, { id: copied }],
  endedHold: [8, { id: copied, how: codec.oneOf(["settled", "released", "expired"]), atMs: codec.f64 }],
  /** The rule of a key would have these bounds, with those of its prefixes. */
  crossedBounds: [3, { minimum: codec.int64, maximum: codec.int64 }],
  /** The token does not hold the lock. */
  lock: [9, { name: copied, token: codec.int64 }],
  /** The hash has more than `max` fields, the most that one command returns. */
  largeHash: [10, { key: copied, max: codec.varint }],
  /** The user has reached the limit of these resources (`resourceBits`). */
  userLimit: [11, { resources: codec.varint }],
  /** The holds of a transaction have more than `max` parts. */
  holdParts: [12, { max: codec.varint }],
  /** A settlement has the opposite sign of the amount that is held. */
  oppositeSign: [13, { key: copied, held: codec.int64 }],
  grant: [14, { key: copied, problem: codec.oneOf(grantProblems) }],
  /** The id was used for a grant of another amount. */
  usedGrant: [15, { id: copied, granted: codec.varint }],
  collection: [16, { problem: codec.oneOf(collectionProblems) }],
  /** The result depends on whether the clock of a node that has just started is right. */
  timeInDoubt: [17, {}],
  /** The last total of a settlement is below what its parts have booked. */
  lowerTotal: [18, { key: copied, booked: codec.int64 }],
  /** A part or a growth names a counter that the hold does not have, or one that has grown in too many windows. */
  unheldCounter: [19, { id: copied, key: copied }],
  overgrown: [20, { id: copied, key: copied }],
  /** `key` is the name of the customer, or that of its key which causes the problem. */
  customer: [21, { key: copied, problem: codec.oneOf(customerProblems) }],
  /** No key with this prefix has ever been under KEEP. */
  neverKept: [22, { prefix: copied }],
  /** A batch has used its steps, and goes on when it is repeated. */
  unfinishedBatch: [23, {}],
  /** The amount is more than the maximum of a counter with a rate, so that it never fits. */
  overBurst: [60, { key: copied, available: codec.int64, burst: codec.int64 }],
  /** The rule of a key would have a rate, but its prefixes have none. */
  noRate: [61, { key: copied }],
  /** A condition of a transaction on this key is not met. */
  condition: [30, { key: copied }],
  /** `name` is that of the customer, prefix, plan, pass, meter, attribute or counter that causes the problem. */
  plan: [40, { problem: codec.oneOf(planProblems), name: copied }],
});

/**
 * Information about an error, besides the code. It is stored with the reply, so every replica must compute the same.
 * Names are cut by `refusedName`.
 */
export type ErrorDetail = codec.ValueOf<typeof detailCodec>;
