/** ACL: shows the client's user and the list of users, in Redis' format. Users are changed with `quipu user`. */
import { adminName, allRights, type Rights } from "../../users/rights.ts";
import type { CommandEntry } from "../base/connection-interface.ts";
import { commandRows, container } from "../base/command-rows.ts";
import { writeTree } from "../base/reply-tree.ts";

/** Describes a user as Redis would: `user shop on %R~stats:* ~stock:* -@all +@read +@write`. */
function describe(name: string, { isAdmin, read, write }: Rights): string {
  const keys = [...read.map((prefix) => `%R~${prefix}*`), ...write.map((prefix) => `~${prefix}*`)];
  const commands = isAdmin ? ["+@all"] : ["-@all", "+@read", ...(write.length > 0 ? ["+@write"] : []), "-@admin"];
  return ["user", name, "on", ...(isAdmin ? ["~*", "&*"] : keys), ...commands].join(" ");
}

const subcommands = commandRows({ group: "server", since: "6.0.0" }, [
  {
    name: "acl|whoami",
    flags: ["noscript", "loading", "stale"],
    summary: "Return the current user's name",
    run: ({ client }, _, reply) => reply.bulkText(client.user?.name ?? "default"),
  },
  {
    name: "acl|list",
    flags: ["admin", "noscript", "loading", "stale"],
    summary: "List users and their permissions",
    complexity: "O(N) where N is the number of users",
    run({ server: { users } }, _, reply) {
      const first = describe(users.areRequired ? adminName : "default", allRights);
      writeTree(reply, [first, ...users.list().map((user) => describe(user.name, user))]);
    },
  },
]);

export const aclCommands: readonly CommandEntry[] = [
  container({ name: "acl", group: "server", since: "6.0.0", summary: "Inspect users and permissions" }, subcommands),
];
