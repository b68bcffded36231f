/** /v1/users: lets admins manage users, their rights and their limits, and see their usage. */
import type { KeyEvents, RulesPort } from "@quipu/shard";
import { defaultLimits, stateResources } from "@quipu/state";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import { type Resource, resources, type UserLimits, userLimitsSchema } from "../common/user-limits.ts";
import { dropSessionsOf, endSessionsOf, releaseHoldsOf, requireOwnPrefixes } from "../users/end-user-work.ts";
import { catchUp, type MeasuredUser, measureUsers } from "../users/usage.ts";
import { type ListedUser, prefixesMax, type Users } from "../users/users.ts";
import type { HttpApplication } from "./application.ts";

const prefixes = z
  .array(z.string().max(1_024))
  .max(prefixesMax)
  .describe("Key prefixes; the empty one stands for all keys");
const rights = {
  read: prefixes.default([]),
  write: prefixes.default([]).describe("Key prefixes that the user may change, and read"),
  isAdmin: z.boolean().default(false).describe("May do everything"),
};
const limits = userLimitsSchema.describe("Those that an admin has set; connections and readers count on each node");
const exhausted = z.array(z.enum(stateResources)).describe("Resources of which the user gets no more at present");
const usageSchema = z
  .object({
    users: z.array(
      z.object({
        name: z.string(),
        usage: z.record(z.enum(resources), z.int()).describe("Connections and readers are those of this node"),
        limits,
        exhausted: z
          .array(z.enum(resources))
          .describe("Resources of which the user gets no more at present, because of a limit or its share"),
      }),
    ),
  })
  .meta({ id: "UserUsage" });
const limitsReply = z.object({ name: z.string(), limits }).meta({ id: "UserLimits" });
const endBody = z.strictObject({
  sessions: z.boolean().default(false).describe("End its SDK sessions"),
  connections: z.boolean().default(false).describe("Close its connections on all nodes, with their readers of events"),
  holds: z.boolean().default(false).describe("Release the open holds whose ids have its prefixes"),
});
const endReply = z.object({ name: z.string(), releasedHolds: z.int() }).meta({ id: "UserEnded" });
const listSchema = z
  .object({
    users: z.array(
      z.object({
        name: z.string(),
        read: z.array(z.string()),
        write: z.array(z.string()),
        isAdmin: z.boolean(),
        limits,
        exhausted,
        tokens: z.number().int().describe("Number of valid tokens"),
      }),
    ),
  })
  .meta({ id: "UserList" });
const tokenSchema = z
  .object({ name: z.string(), token: z.string().nullable().describe("Shown only now; null: the user keeps its token") })
  .meta({ id: "UserToken" });
const params = z.object({ name: z.string() });
const tags: readonly string[] = ["users"];

export interface UserList {
  readonly users: readonly ListedUser[];
}

export interface UserToken {
  readonly name: string;
  readonly token: string | null;
}

export interface UserUsage {
  readonly users: readonly (Pick<ListedUser, "name" | "limits"> & {
    readonly exhausted: readonly Resource[];
    readonly usage: Readonly<Record<Resource, number>>;
  })[];
}

export interface LimitsOfUser {
  readonly name: string;
  readonly limits: UserLimits;
}

export interface UserEnded {
  readonly name: string;
  readonly releasedHolds: number;
}

export interface UsersOptions extends RulesPort {
  readonly users: Users;
  readonly events?: KeyEvents;
  /** Returns the maximum number of connections that this node accepts. */
  readonly clientsMax: () => number;
}

export function registerUsers(application: HttpApplication, options: UsersOptions): void {
  registerRights(application, options);
  registerUsage(application, options);
}

async function usageOfAll(options: UsersOptions): Promise<z.infer<typeof usageSchema>> {
  const { users, events, clientsMax } = options;
  await catchUp(options);
  const list = users.list();
  const measured = await measureUsers(options, list, defaultLimits, stateResources);
  return {
    users: list.map(({ name, limits: set, exhausted: noted }, index) => {
      const { usage, exhausted: found, usedUpShares } = measured[index] as MeasuredUser;
      const refused = new Set<Resource>([...noted, ...found, ...usedUpShares]);
      if (!users.connections.hasRoomFor(name, set.connections, clientsMax())) refused.add("connections");
      if (events?.hasRoomFor(name, set.readers) === false) refused.add("readers");
      const here = { connections: users.connections.countOf(name), readers: events?.readersOf(name) ?? 0 };
      return {
        name,
        usage: { ...usage, ...here } as Record<Resource, number>,
        limits: set,
        exhausted: resources.filter((resource) => refused.has(resource)),
      };
    }),
  };
}

function registerUsage(application: HttpApplication, options: UsersOptions): void {
  const { users } = options;
  application.route({
    method: "GET",
    url: "/v1/usage",
    schema: {
      summary: "Count what each user has; this looks at every key",
      operationId: "measureUsers",
      tags,
      response: { 200: usageSchema, ...problems },
    },
    handler: () => usageOfAll(options),
  });
  application.route({
    method: "PATCH",
    url: "/v1/users/:name/limits",
    schema: {
      summary: "Set limits of a user; null removes one",
      operationId: "limitUser",
      tags,
      params,
      body: z.partialRecord(z.enum(resources), z.int().min(0).nullable()),
      response: { 200: limitsReply, ...problems },
    },
    handler: async ({ params: { name }, body }): Promise<LimitsOfUser> => {
      await users.setLimits(name, body);
      return { name, limits: users.get(name).limits };
    },
  });
  application.route({
    method: "POST",
    url: "/v1/users/:name/end",
    schema: {
      summary: "End the sessions, connections or holds of a user",
      operationId: "endUserWork",
      tags,
      params,
      body: endBody,
      response: { 200: endReply, ...problems },
    },
    handler: async ({ params: { name }, body }): Promise<UserEnded> => {
      const user = users.get(name);
      if (body.holds) requireOwnPrefixes(user, users.list());
      if (body.connections) await users.disconnect(name);
      if (body.sessions) await endSessionsOf(options, users, name);
      return { name, releasedHolds: body.holds ? await releaseHoldsOf(options, user) : 0 };
    },
  });
}

function registerRights(application: HttpApplication, options: UsersOptions): void {
  const { users } = options;
  application.route({
    method: "GET",
    url: "/v1/users",
    schema: { summary: "List the users", operationId: "listUsers", tags, response: { 200: listSchema, ...problems } },
    // Fastify's type requires mutable arrays.
    handler: (): z.infer<typeof listSchema> => structuredClone({ users: users.list() }) as never,
  });
  application.route({
    method: "PUT",
    url: "/v1/users/:name",
    schema: {
      summary: "Add a user, or change its rights",
      operationId: "putUser",
      tags,
      params,
      body: z.object(rights),
      response: { 200: tokenSchema, ...problems },
    },
    handler: async ({ params: { name }, body }): Promise<UserToken> => ({
      name,
      token: (await users.put(name, body)) ?? null,
    }),
  });
  application.route({
    method: "POST",
    url: "/v1/users/:name/renew",
    schema: {
      summary: "Create another token; the one before stays valid until the next call",
      operationId: "renewUser",
      tags,
      params,
      response: { 200: tokenSchema, ...problems },
    },
    handler: async ({ params: { name } }): Promise<UserToken> => ({ name, token: await users.renew(name) }),
  });
  application.route({
    method: "DELETE",
    url: "/v1/users/:name",
    schema: {
      summary: "Remove a user; its connections lose their rights within a second",
      operationId: "removeUser",
      tags,
      params,
      response: { 204: z.undefined(), ...problems },
    },
    handler: async ({ params: { name } }, reply) => {
      await users.remove(name);
      // Drop the user's sessions, since nobody could end them later. If a shard does not answer, they still expire
      // within a week.
      await dropSessionsOf(options, name).catch(() => undefined);
      return reply.status(204).send();
    },
  });
}
