/** The resources of the replicated state that are limited for each user (docs/design/security.md#user-isolation). */
import type { OutcomeValue } from "./outcome.ts";
import { failure } from "./outcomes.ts";

export const stateResources = [
  "keys",
  "bytes",
  "holds",
  "locks",
  "sessions",
  "idempotencyKeys",
  "replyBytes",
  "scripts",
] as const;

export type StateResource = (typeof stateResources)[number];

/** A set of resources is a number with these bits. Records contain such numbers, so the bits never change. */
export const resourceBits: Readonly<Record<StateResource, number>> = {
  keys: 1,
  bytes: 2,
  holds: 4,
  locks: 8,
  sessions: 16,
  idempotencyKeys: 32,
  replyBytes: 64,
  scripts: 128,
};

/** The refusal of a command that would take more of these resources. */
export function overUserLimit(resources: number): OutcomeValue {
  return failure("OVERLOADED", { type: "userLimit", resources });
}
