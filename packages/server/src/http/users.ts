/** /v1/users: lets admins manage users, their rights and their limits, and see their usage. */
import type { Clock, Frozen } from "@quipu/core";
import { clientsMaxDefault } from "@quipu/platform/connections/client-slots";
import { defaultLimits, stateResources } from "@quipu/state";
import { z } from "zod";
import { type Resource, resources, userLimitsSchema } from "../common/user-limits.ts";
import { dropSessionsOf, endSessionsOf, releaseHoldsOf, requireOwnPrefixes } from "../users/end-user-work.ts";
import { catchUp, type MeasuredUser, measureUsers } from "../users/usage.ts";
import { prefixesMax } from "../users/users.ts";
import { namedObject, type Route, route, type RouteServices } from "./route.ts";

const prefixes = z
  .array(z.string().max(1_024))
  .max(prefixesMax)
  .describe("Key prefixes; an empty prefix matches all keys");
const rights = {
  read: prefixes.default([]),
  write: prefixes.default([]).describe("Key prefixes that the user may read and write"),
  rules: prefixes.default([]).describe("Key prefixes that the user may read and set key rules for"),
  isAdmin: z.boolean().default(false).describe("Has all permissions"),
};
const limits = userLimitsSchema.describe(
  "Limits set by an admin; connections, readers and subscriptions are limited per node",
);
const exhausted = z.array(z.enum(stateResources)).describe("Resources that the user has currently exhausted");
const usageSchema = namedObject("UserUsage", {
  users: z.array(
    z.object({
      name: z.string(),
      usage: z
        .record(z.enum(resources), z.int())
        .describe("Connections, readers and subscriptions are counted on this node only"),
      limits,
      exhausted: z
        .array(z.enum(resources))
        .describe("Resources for which the user has reached a limit or its fair share"),
    }),
  ),
});
const limitsReply = namedObject("UserLimits", { name: z.string(), limits });
const endBody = z.strictObject({
  sessions: z.boolean().default(false).describe("Terminate the user's SDK sessions"),
  connections: z.boolean().default(false).describe("Close the user's connections and event readers on all nodes"),
  holds: z.boolean().default(false).describe("Release open holds whose IDs match the user's prefixes"),
});
const endReply = namedObject("UserEnded", { name: z.string(), releasedHolds: z.int() });
const listSchema = namedObject("UserList", {
  users: z.array(
    z.object({
      name: z.string(),
      read: z.array(z.string()),
      write: z.array(z.string()),
      rules: z.array(z.string()),
      isAdmin: z.boolean(),
      limits,
      exhausted,
      tokens: z.number().int().describe("Number of valid tokens"),
    }),
  ),
});
const tokenSchema = namedObject("UserToken", {
  name: z.string(),
  token: z.string().nullable().describe("Returned only once; null if the user keeps the existing token"),
});
const params = z.object({ name: z.string() });

export type UserList = Frozen<z.infer<typeof listSchema>>;

export type UserToken = Frozen<z.infer<typeof tokenSchema>>;

export type UserUsage = Frozen<z.infer<typeof usageSchema>>;

export type LimitsOfUser = Frozen<z.infer<typeof limitsReply>>;

export type UserEnded = Frozen<z.infer<typeof endReply>>;

async function usageOfAll(
  { users, events, clients, replica }: RouteServices,
  clock: Clock,
): Promise<z.infer<typeof usageSchema>> {
  const options = { replica, clock };
  await catchUp(options);
  const list = users.list();
  const measured = await measureUsers(options, list, defaultLimits, stateResources);
  return {
    users: list.map(({ name, limits: set, exhausted: noted }, index) => {
      const { usage, exhausted: found, usedUpShares } = measured[index] as MeasuredUser;
      const refused = new Set<Resource>([...noted, ...found, ...usedUpShares]);
      if (!users.connections.hasRoomFor(name, set.connections, clients?.slots.max ?? clientsMaxDefault))
        refused.add("connections");
      if (events?.hasRoomFor(name, set.readers) === false) refused.add("readers");
      if (events?.channels.hasRoomFor(name, set.subscriptions) === false) refused.add("subscriptions");
      const here = {
        connections: users.connections.countOf(name),
        readers: events?.readersOf(name) ?? 0,
        subscriptions: events?.channels.countOf(name) ?? 0,
      };
      return {
        name,
        usage: { ...usage, ...here } as Record<Resource, number>,
        limits: set,
        exhausted: resources.filter((resource) => refused.has(resource)),
      };
    }),
  };
}

export const userRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/users",
    operationId: "listUsers",
    summary: "List the users",
    reply: listSchema,
    handle: ({ node }) => ({ users: node.users.list() }),
  }),
  route({
    method: "PUT",
    url: "/v1/users/:name",
    operationId: "putUser",
    summary: "Add a user, or replace a user's permissions",
    params,
    body: z.object(rights),
    reply: tokenSchema,
    handle: async ({ params: { name }, body, node: { users } }): Promise<UserToken> => ({
      name,
      token: (await users.put(name, body)) ?? null,
    }),
  }),
  route({
    method: "POST",
    url: "/v1/users/:name(.+)::rotate",
    operationId: "renewUser",
    summary: "Issue a new token; the previous one stays valid until the next rotation",
    params,
    reply: tokenSchema,
    handle: async ({ params: { name }, node: { users } }): Promise<UserToken> => ({
      name,
      token: await users.renew(name),
    }),
  }),
  route({
    method: "DELETE",
    url: "/v1/users/:name",
    operationId: "removeUser",
    summary: "Remove a user; open connections lose access within a second",
    params,
    otherReplies: { 204: z.undefined() },
    handle: async ({ params: { name }, node: { users, replica }, clock, reply }) => {
      await users.remove(name);
      // Drop the user's sessions, since nobody could end them later. If a shard does not answer, they still expire
      // within a week.
      await dropSessionsOf({ replica, clock }, name).catch(() => undefined);
      void reply.status(204);
    },
  }),
  route({
    method: "GET",
    url: "/v1/usage",
    operationId: "measureUsers",
    summary: "Read each user's resource usage. Scans every key",
    reply: usageSchema,
    handle: ({ node, clock }) => usageOfAll(node, clock),
  }),
  route({
    method: "PATCH",
    url: "/v1/users/:name/limits",
    operationId: "limitUser",
    summary: "Set a user's limits; null removes a limit",
    params,
    body: z.partialRecord(z.enum(resources), z.int().min(0).nullable()),
    reply: limitsReply,
    handle: async ({ params: { name }, body, node: { users } }): Promise<LimitsOfUser> => {
      await users.setLimits(name, body);
      return { name, limits: users.get(name).limits };
    },
  }),
  route({
    method: "POST",
    url: "/v1/users/:name(.+)::kill",
    operationId: "endUserWork",
    summary: "Terminate a user's sessions, connections or holds",
    params,
    body: endBody,
    reply: endReply,
    handle: async ({ params: { name }, body, node: { users, replica }, clock }): Promise<UserEnded> => {
      const user = users.get(name);
      if (body.holds) requireOwnPrefixes(user, users.list());
      if (body.connections) await users.disconnect(name);
      if (body.sessions) await endSessionsOf({ replica, clock }, users, name);
      return { name, releasedHolds: body.holds ? await releaseHoldsOf({ replica, clock }, user) : 0 };
    },
  }),
];
