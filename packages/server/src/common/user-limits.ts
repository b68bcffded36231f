/** The resources for which an admin can give a user a limit (docs/design/security.md#user-isolation). */
import { type StateResource, stateResources } from "@quipu/state";
import { z } from "zod";

/** The resources that are counted on each node separately. All others are counted for the whole cluster. */
export const nodeResources = ["connections", "readers", "subscriptions"] as const;

export type Resource = StateResource | (typeof nodeResources)[number];

export const resources: readonly [Resource, ...Resource[]] = [...stateResources, ...nodeResources];

/** The limits of a user. A resource without one is limited only by the user's share. */
export type UserLimits = Readonly<Partial<Record<Resource, number>>>;

export const userLimitsSchema: z.ZodType<UserLimits, UserLimits> = z.partialRecord(z.enum(resources), z.int().min(0));

/** Returns the name of a resource as users write it, such as `idempotency-keys`. */
export function wordOf(resource: Resource): string {
  return resource.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
}
